//! SCM's interface to Raft: proposals and leadership.
//!
//! A new leader starts serving only after it has applied all entries committed in earlier terms. Before that, it would
//! decide on stale state. It stops serving when it loses its quorum, so that callers move on to the next leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ozone_raft::{Group, RaftError};
use prost::Message;
use tokio::sync::watch;

use crate::error::ScmError;
use crate::ops::{Command, Entry, Reply, ReplyCode};

/// Delay before a failed read barrier is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The Raft group and this SCM's serving state.
pub(crate) struct Log {
    group: Arc<Group>,
    /// The term in which this SCM is the serving leader.
    serving: watch::Sender<Option<u64>>,
    caught_up: AtomicBool,
}

impl Log {
    pub(crate) fn new(group: Arc<Group>) -> Self {
        Self {
            group,
            serving: watch::Sender::new(None),
            caught_up: AtomicBool::new(false),
        }
    }

    pub(crate) fn group(&self) -> &Arc<Group> {
        &self.group
    }

    /// Replicates and applies a command, and returns the value of its reply. After [`ScmError::NotLeader`] the command
    /// may still take effect.
    pub(crate) async fn propose(&self, command: Command) -> Result<u64, ScmError> {
        let mut serving = self.serving.subscribe();
        self.require_leader()?;
        let entry = Entry {
            version: command.version(),
            command: Some(command),
        };
        self.require_version(entry.version)?;
        let response = tokio::select! {
            response = self.group.propose(Bytes::from(entry.encode_to_vec())) => response?,
            _ = serving.changed() => return Err(ScmError::NotLeader),
        };
        let reply = Reply::decode(response);
        let reply =
            reply.map_err(|e| ScmError::Refused(format!("invalid state machine reply: {e}")))?;
        match ReplyCode::try_from(reply.code) {
            Ok(ReplyCode::Ok) => Ok(reply.value),
            Ok(ReplyCode::NotFound) => Err(ScmError::NotFound(reply.message)),
            _ => Err(ScmError::Refused(reply.message)),
        }
    }

    /// Fails if a member's software cannot apply commands of `version`. A member that has not announced its version yet
    /// has 0.
    fn require_version(&self, version: u32) -> Result<(), ScmError> {
        let mut members = self.group.members().into_iter().map(|member| member.info);
        match members.find(|info| (1..version).contains(&info.layout_version)) {
            None => Ok(()),
            Some(info) => Err(ScmError::Refused(format!(
                "the SCM at {} applies commands up to version {}, this one has version {version}: upgrade that SCM",
                info.address, info.layout_version
            ))),
        }
    }

    /// Returns the current term if this SCM is the serving leader.
    pub(crate) fn serving_term(&self) -> Option<u64> {
        *self.serving.borrow()
    }

    /// Starts or stops serving. Proposals in flight fail.
    pub(crate) fn set_serving(&self, term: Option<u64>) {
        self.serving.send_replace(term);
    }

    /// Fails with [`ScmError::NotLeader`] unless this SCM is the serving leader.
    pub(crate) fn require_leader(&self) -> Result<(), ScmError> {
        self.serving_term().map(drop).ok_or(ScmError::NotLeader)
    }

    /// Whether this SCM has applied all entries that were committed before it started.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Acquire)
    }

    /// Waits until [`Self::has_caught_up`] holds or the group stops.
    pub(crate) async fn catch_up(&self) {
        loop {
            match self.group.read_barrier().await {
                Ok(()) => return self.caught_up.store(true, Ordering::Release),
                Err(RaftError::ShuttingDown) => return,
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }
}
