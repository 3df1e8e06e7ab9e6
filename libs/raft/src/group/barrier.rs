//! Read barriers, which make reads of the local state linearizable.

use std::future::Future;
use std::time::Duration;

use openraft::LinearizerOption;
use openraft::errors::{LinearizableReadError, RaftError as CoreError};
use ozone_common::backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tonic::{Code, Status};

use super::{Group, fatal};
use crate::types::LogId;
use crate::wire::{self, ReadIndexReply, ReadIndexRequest};
use crate::{Peer, Result};

/// Coalesces concurrent barriers: all callers that arrive while one is running share the next one.
#[derive(Debug, Default)]
pub(super) struct Barriers {
    /// Sequence number of the last successful barrier. Locked while a barrier is running.
    done: AsyncMutex<u64>,
    /// Sequence number of the last barrier started.
    started: Mutex<u64>,
}

impl Barriers {
    /// Waits for the success of a barrier that started after this call.
    pub(super) async fn pass<F>(&self, barrier: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<()>>,
    {
        let needed = *self.started.lock() + 1;
        let mut done = self.done.lock().await;
        if *done >= needed {
            return Ok(());
        }
        let number = {
            let mut started = self.started.lock();
            *started += 1;
            *started
        };
        debug_assert!(number >= needed, "the barrier must start after the call");
        barrier().await?;
        *done = number;
        Ok(())
    }
}

impl Group {
    /// Obtains a read index and waits until it is applied.
    pub(super) async fn barrier(&self) -> Result<()> {
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
        loop {
            let read = match self.read_log_id().await? {
                Some(read) => Some(read),
                None => self.read_index_from_leader().await,
            };
            if let Some(read) = read {
                self.adapter.wait_readable(read.index()).await;
                return Ok(());
            }
            // There is no confirmed leader yet. The caller enforces the timeout.
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Returns the read index: a log id at or after every acknowledged command. Returns `None` if this member is not
    /// the leader or cannot confirm its leadership.
    pub(crate) async fn read_log_id(&self) -> Result<Option<LogId>> {
        if !self.is_leader() {
            return Ok(None);
        }
        let option = LinearizerOption::new(Some(self.options.read_lease()), true);
        match self.raft.get_read_linearizer(option).await {
            Ok(linearizer) => Ok(Some(*linearizer.read_log_id().log_id())),
            Err(CoreError::Fatal(cause)) => Err(fatal(cause)),
            Err(CoreError::APIError(
                LinearizableReadError::ForwardToLeader(_)
                | LinearizableReadError::QuorumNotEnough(_),
            )) => Ok(None),
        }
    }

    /// Like [`read_log_id`](Self::read_log_id), for a follower that waits until it has applied the entry.
    pub(crate) async fn read_log_id_for_follower(&self) -> Result<Option<LogId>> {
        let read = self.read_log_id().await?;
        Ok(read.inspect(|read| self.commit_delay.expedite(read.index())))
    }

    async fn read_index_from_leader(&self) -> Option<LogId> {
        let leader: Peer = self.leader().filter(|peer| peer.id != self.me.0)?;
        let reply = self.request_read_index(&leader).await.ok()?;
        reply.read.map(wire::read_log_id)
    }

    async fn request_read_index(&self, peer: &Peer) -> std::result::Result<ReadIndexReply, Status> {
        let request = ReadIndexRequest {
            group: wire::write_id(self.id),
            to: wire::write_id(peer.id),
        };
        let client = self.connections.client(peer);
        let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(client.read_index(request).await?.into_inner())
    }

    /// Returns whether all other members report that they have left the group, in which case it can never elect a
    /// leader.
    pub async fn all_peers_have_left(&self) -> bool {
        let mut others = self.status().members;
        others.retain(|peer| peer.id != self.me.0);
        let limit = self.timing.election_timeout();
        let left = async |peer: &Peer| {
            let reply = tokio::time::timeout(limit, self.request_read_index(peer)).await;
            matches!(reply, Ok(Err(status)) if status.code() == Code::NotFound)
        };
        let replies = futures::future::join_all(others.iter().map(left)).await;
        !replies.is_empty() && replies.iter().all(|left| *left)
    }
}
