//! SCM's interface to Raft: proposals and leadership.
//!
//! A new leader starts serving only after it has applied all entries committed in earlier terms. Before that, it would
//! decide on stale state. It stops serving when it loses its quorum, so that callers move on to the next leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ozone_raft::{Group, MemberRole, RaftError, Tenure};
use prost::Message;
use uuid::Uuid;

use crate::error::ScmError;
use crate::lock::Mutex;
use crate::state::ops::{Command, Entry, FIRST_VERSION, Reply, ReplyCode};

/// Delay before a failed read barrier is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a proposal waits, in case the disk of a single SCM hangs.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The Raft group and this SCM's serving state.
pub(crate) struct Log {
    group: Arc<Group>,
    scm_id: Uuid,
    /// Set while this SCM is the serving leader.
    tenure: Mutex<Option<Arc<Tenure>>>,
    caught_up: AtomicBool,
    started_ms: u64,
}

impl Log {
    pub(crate) fn new(group: Arc<Group>, scm_id: Uuid, started_ms: u64) -> Self {
        Self {
            group,
            scm_id,
            started_ms,
            tenure: Mutex::default(),
            caught_up: AtomicBool::new(false),
        }
    }

    pub(crate) fn group(&self) -> &Arc<Group> {
        &self.group
    }

    /// Replicates and applies a command, and returns the value of its reply. After [`ScmError::NotLeader`] the command
    /// may still take effect.
    pub(crate) async fn propose(&self, command: Command) -> Result<u64, ScmError> {
        let tenure = self.tenure.lock().clone().ok_or(ScmError::NotLeader)?;
        let entry = Entry {
            version: command.op().version(),
            command: Some(command),
            started_ms: self.started_ms,
        };
        self.require_version(entry.version)?;
        let proposal = tenure.propose(Bytes::from(entry.encode_to_vec()));
        let response = tokio::time::timeout(PROPOSE_TIMEOUT, proposal).await;
        let response = response.unwrap_or(Err(RaftError::Timeout(PROPOSE_TIMEOUT)))?;
        let reply = Reply::decode(response);
        let reply =
            reply.map_err(|e| ScmError::Refused(format!("invalid state machine reply: {e}")))?;
        match ReplyCode::try_from(reply.code) {
            Ok(ReplyCode::Ok) => Ok(reply.value),
            Ok(ReplyCode::NotFound) => Err(ScmError::NotFound(reply.message)),
            _ => Err(ScmError::Refused(reply.message)),
        }
    }

    /// Returns the finalized layout.
    pub(crate) fn layout(&self) -> u32 {
        self.group.common_layout().max(FIRST_VERSION)
    }

    /// Fails if the layout `version` is not finalized.
    pub(crate) fn require_version(&self, version: u32) -> Result<(), ScmError> {
        let common = self.layout();
        match version <= common {
            true => Ok(()),
            false => Err(ScmError::Refused(format!(
                "this command needs layout {version}, but the SCMs have {common}: upgrade all servers, and run `ozone admin upgrade finalize`"
            ))),
        }
    }

    /// Returns the current term if this SCM is the serving leader.
    pub(crate) fn serving_term(&self) -> Option<u64> {
        self.tenure.lock().as_ref().map(|tenure| tenure.term())
    }

    /// Starts or stops serving.
    pub(crate) fn set_tenure(&self, tenure: Option<Arc<Tenure>>) {
        *self.tenure.lock() = tenure;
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

    /// Returns the leader's block service address, if another SCM is known to lead.
    pub(crate) fn leader_hint(&self) -> Option<String> {
        let mut members = self.group().members().into_iter();
        let leader = members.find(|member| member.role == MemberRole::Leader)?;
        (leader.id != self.scm_id).then_some(leader.info.client_address)
    }

    /// Returns this SCM's role, or `None` until it has joined the group.
    pub(crate) fn role(&self) -> Option<MemberRole> {
        let mut members = self.group().members().into_iter();
        let own = members.find(|member| member.id == self.scm_id);
        own.map(|member| member.role)
    }

    /// Whether this SCM serves as the leader, or follows a leader with a vote and a good replica.
    pub(crate) fn is_ready(&self) -> bool {
        let group = self.group();
        let follows = self.role() == Some(MemberRole::Follower) && group.leader().is_some();
        self.serving_term().is_some() || (follows && self.has_caught_up() && !group.is_damaged())
    }
}
