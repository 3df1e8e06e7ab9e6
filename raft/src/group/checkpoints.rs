//! Serves this member's checkpoints, and replaces its state with another member's.

use futures::stream::BoxStream;
use tonic::{Status, Streaming};

use super::Group;
use crate::Peer;
use crate::apply::Snapshot;
use crate::checkpoint::{self, Checkpoint, Fetched};
use crate::types::Vote;
use crate::wire::{self, CheckpointPart, FetchRequest};

fn unavailable(cause: impl std::fmt::Display) -> Status {
    Status::unavailable(cause.to_string())
}

impl Group {
    /// Creates a checkpoint and streams it.
    pub(crate) async fn serve_checkpoint(
        &self,
        requests: Streaming<FetchRequest>,
    ) -> Result<BoxStream<'static, Result<CheckpointPart, Status>>, Status> {
        if self.is_diverged() {
            return Err(unavailable("this replica differs from the majority"));
        }
        let created = self.adapter.checkpoint().await.map_err(unavailable)?;
        Ok(checkpoint::serve(created, requests))
    }

    async fn fetch(&self, source: &Peer, own: Option<Checkpoint>) -> Result<Fetched, Status> {
        let client = self.connections.client(source).map_err(unavailable)?;
        let first = FetchRequest {
            group: wire::write_id(self.id),
            to: wire::write_id(source.id),
            wanted: Vec::new(),
        };
        checkpoint::fetch((client, first), self.adapter.checkpoint_dir(), own).await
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
        // Failing to reuse files costs only time.
        let own = self
            .adapter
            .checkpoint()
            .await
            .ok()
            .filter(|_| !self.is_diverged());
        let Fetched {
            checkpoint,
            position,
        } = self.fetch(&leader, own.map(|(files, _)| files)).await?;
        if position
            .applied
            .is_some_and(|last| last.committed_leader_id().term > vote.leader_id.term)
        {
            return Err(unavailable("the source of the checkpoint no longer leads"));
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
        Ok(reply.vote)
    }

    /// Replaces the state with a copy of `source`'s, without reusing any file. Returns `false` if the log was purged
    /// meanwhile, so that the copy is of no use.
    pub(super) async fn resync_from(&self, source: &Peer) -> Result<bool, Status> {
        let fetching = self.service.fetching.lock().await;
        let Fetched {
            checkpoint,
            position,
        } = self.fetch(source, None).await?;
        // A member that lags may need a checkpoint of the leader to get there.
        drop(fetching);
        self.adapter
            .wait_applied(position.next().saturating_sub(1))
            .await;
        let rebuilt = self
            .adapter
            .rebuild(checkpoint, &position, self.log.clone())
            .await;
        let rebuilt = rebuilt.map_err(|cause| Status::data_loss(cause.to_string()))?;
        if rebuilt {
            self.adapter.checkpoint_dir().forget_received().await?;
        }
        Ok(rebuilt)
    }
}
