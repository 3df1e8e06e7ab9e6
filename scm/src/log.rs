//! SCM's interface to Raft: proposals and leadership.
//!
//! A new leader starts serving only after it has applied all entries committed in earlier terms. Before that, it would
//! decide on stale state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ozone_raft::{Group, RaftError};
use prost::Message;

use crate::error::ScmError;
use crate::ops::{COMMAND_VERSION, Command, Entry, Reply, ReplyCode};

/// Delay before a failed read barrier is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The Raft group and this SCM's serving state.
pub(crate) struct Log {
    group: Arc<Group>,
    /// The term in which this SCM is the serving leader, or 0.
    serving: AtomicU64,
}

impl Log {
    pub(crate) fn new(group: Arc<Group>) -> Self {
        Self {
            group,
            serving: AtomicU64::new(0),
        }
    }

    pub(crate) fn group(&self) -> &Arc<Group> {
        &self.group
    }

    /// Replicates and applies a command, and returns the value of its reply.
    pub(crate) async fn propose(&self, command: Command) -> Result<u64, ScmError> {
        let entry = Entry {
            version: COMMAND_VERSION,
            command: Some(command),
        };
        let response = self
            .group
            .propose(Bytes::from(entry.encode_to_vec()))
            .await?;
        let reply = Reply::decode(response);
        let reply =
            reply.map_err(|e| ScmError::Refused(format!("invalid state machine reply: {e}")))?;
        match ReplyCode::try_from(reply.code) {
            Ok(ReplyCode::Ok) => Ok(reply.value),
            Ok(ReplyCode::NotFound) => Err(ScmError::NotFound(reply.message)),
            _ => Err(ScmError::Refused(reply.message)),
        }
    }

    /// Returns the current term if this SCM is the serving leader.
    pub(crate) fn serving_term(&self) -> Option<u64> {
        let term = self.serving.load(Ordering::Acquire);
        (term != 0).then_some(term)
    }

    /// Fails with [`ScmError::NotLeader`] unless this SCM is the serving leader.
    pub(crate) fn require_leader(&self) -> Result<(), ScmError> {
        match self.serving_term() {
            Some(_) => Ok(()),
            None => {
                let leader = self.group.leader().map(|peer| peer.address);
                Err(ScmError::NotLeader { leader })
            }
        }
    }

    /// Tracks leadership until the group shuts down. Calls `on_change` whenever this SCM starts or stops serving.
    pub(crate) async fn follow_leadership(&self, on_change: impl Fn(Option<u64>)) {
        let mut watch = self.group.watch_leadership();
        loop {
            let seen = watch.borrow_and_update().clone();
            let serving = self.serving_term();
            if serving.is_some() && (!seen.is_leader || serving != Some(seen.term)) {
                self.serving.store(0, Ordering::Release);
                on_change(None);
            }
            if seen.is_leader && self.serving_term().is_none() {
                match self.group.read_barrier().await {
                    Ok(()) => {
                        self.serving.store(seen.term, Ordering::Release);
                        on_change(Some(seen.term));
                    }
                    Err(RaftError::ShuttingDown) => return,
                    Err(error) => {
                        // Retry, because no other SCM can serve while this one is the leader.
                        tracing::warn!(%error, "read barrier failed on the new leader; retrying");
                        tokio::time::sleep(RETRY_DELAY).await;
                        continue;
                    }
                }
                // Leadership may have changed during the barrier.
                if watch.has_changed().unwrap_or(false) {
                    continue;
                }
            }
            if watch.changed().await.is_err() {
                return;
            }
        }
    }
}
