//! Serves this member's checkpoints, and replaces its state with another member's.

use std::sync::Arc;

use futures::stream::BoxStream;
use tonic::{Status, Streaming};

use super::{DISK_RESERVE, Group, WAIT_LIMIT};
use crate::Peer;
use crate::apply::Snapshot;
use crate::checkpoint::{self, Checkpoint, Fetched};
use crate::types::Vote;
use crate::wire::{self, CheckpointPart, FetchRequest};

/// The verification of a copy ends after rows of this many times its size. That covers the compressed live state, and
/// bounds the time for bucket snapshots, which overlap. The scrubber reads the rest.
const VERIFIED_SIZES: u64 = 32;
const DAMAGED: &str = "this replica is corrupt or differs from the majority";

fn unavailable(cause: impl std::fmt::Display) -> Status {
    Status::unavailable(cause.to_string())
}

impl Group {
    /// Returns a copy of this member's state, and the index of its last entry. Fails if the state is damaged.
    pub async fn checkpoint(&self) -> std::io::Result<(Checkpoint, u64)> {
        if self.is_damaged() {
            return Err(std::io::Error::other(DAMAGED));
        }
        let (files, position) = self.adapter.checkpoint().await?;
        Ok((files, position.next().saturating_sub(1)))
    }

    /// Creates a checkpoint and streams it.
    pub(crate) async fn serve_checkpoint(
        &self,
        requests: Streaming<FetchRequest>,
    ) -> Result<BoxStream<'static, Result<CheckpointPart, Status>>, Status> {
        if self.is_damaged() {
            return Err(unavailable(DAMAGED));
        }
        let created = self.adapter.checkpoint().await.map_err(unavailable)?;
        Ok(checkpoint::serve(created, requests))
    }

    async fn fetch(
        &self,
        source: &Peer,
        own: Option<Checkpoint>,
        reserve: u64,
    ) -> Result<Fetched, Status> {
        let client = self.connections.client(source).map_err(unavailable)?;
        let first = FetchRequest {
            group: wire::write_id(self.id),
            to: wire::write_id(source.id),
            wanted: Vec::new(),
        };
        checkpoint::fetch((client, first), self.adapter.checkpoint_dir(), own, reserve).await
    }

    /// Fetches a checkpoint for a damaged replica. Reuses none of its files, and verifies the copy, because the old state
    /// may hold rows that are corrupt at the source.
    async fn fetch_verified(&self, source: &Peer) -> Result<Fetched, Status> {
        let fetched = self.fetch(source, None, DISK_RESERVE).await?;
        let mut budget = fetched.size.saturating_mul(VERIFIED_SIZES);
        // Dropping this future stops the reads.
        let running = Arc::new(());
        let caller = Arc::downgrade(&running);
        let found = self
            .adapter
            .verify(fetched.checkpoint.clone(), move |bytes| {
                budget = budget.saturating_sub(bytes);
                budget > 0 && caller.strong_count() > 0
            });
        let Some(cause) = found.await.map_err(unavailable)? else {
            return Ok(fetched);
        };
        self.adapter.checkpoint_dir().forget_received().await?;
        let mut client = self.connections.client(source).map_err(unavailable)?;
        // If the request is lost, the next attempt repeats it.
        let _ = tokio::time::timeout(WAIT_LIMIT, client.scrub(self.request_to(source.id))).await;
        Err(Status::data_loss(format!(
            "the copy from {} is corrupt too: {cause}",
            source.address
        )))
    }

    /// Installs a checkpoint of the leader that holds `vote`, and returns this member's vote.
    pub(crate) async fn install_from_leader(
        &self,
        vote: Vote,
        address: &str,
    ) -> Result<Vote, Status> {
        let _fetching = self.service.fetching.lock().await;
        let id = vote.leader_id.voted_for.0;
        let leader = self
            .leader()
            .filter(|known| known.id == id && address.is_empty());
        let leader = leader.unwrap_or(Peer {
            id,
            address: address.to_owned(),
        });
        let (is_damaged, generation) = (self.is_damaged(), self.adapter.generation());
        let Fetched {
            checkpoint,
            position,
            ..
        } = if is_damaged {
            self.fetch_verified(&leader).await?
        } else {
            // Failing to reuse files costs only time.
            let own = self.adapter.checkpoint().await.ok();
            self.fetch(&leader, own.map(|(files, _)| files), 0).await?
        };
        if position
            .applied
            .is_some_and(|last| last.committed_leader_id().term > vote.leader_id.term)
        {
            return Err(unavailable("the source of the checkpoint no longer leads"));
        }
        if let Some(history) = &self.history
            && !is_damaged
            && history.is_too_old_for(&position)
        {
            history.keep(self.adapter.checkpoint().await?.0).await?;
        }
        let snapshot = Snapshot {
            meta: position.meta(),
            snapshot: Some(checkpoint),
        };
        let reply = self
            .raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(unavailable)?;
        self.adapter.checkpoint_dir().forget_received().await?;
        if !is_damaged {
            self.adapter.discard_previous().await;
        } else if generation != self.adapter.generation() {
            self.damage.clear().await?;
            self.request_scrub();
        }
        Ok(reply.vote)
    }

    /// Replaces the state with a copy of `source`'s, unless the log was purged beyond it meanwhile.
    pub(super) async fn resync_from(&self, source: &Peer) -> Result<(), Status> {
        let fetching = self.service.fetching.lock().await;
        if !self.is_damaged() {
            return Ok(());
        }
        let Fetched {
            checkpoint,
            position,
            ..
        } = self.fetch_verified(source).await?;
        // A member that lags may need a checkpoint of the leader to get there.
        drop(fetching);
        self.adapter
            .wait_passed(position.next().saturating_sub(1))
            .await;
        let rebuilt = self
            .adapter
            .rebuild(checkpoint, &position, self.log.clone())
            .await;
        let rebuilt = rebuilt.map_err(|cause| Status::data_loss(cause.to_string()))?;
        if rebuilt {
            self.adapter.checkpoint_dir().forget_received().await?;
            self.damage.clear().await?;
        }
        Ok(())
    }
}
