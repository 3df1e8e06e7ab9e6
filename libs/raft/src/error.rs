//! Errors of this crate.

use std::path::PathBuf;
use std::time::Duration;

use uuid::Uuid;

use crate::config::Peer;

pub type Result<T, E = RaftError> = std::result::Result<T, E>;

/// Failure of a group or of the host that runs it.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    /// This member is not the leader. The request had no effect: retry at `leader`, or find the leader.
    #[error("not the leader of the group{}", leader_hint(.leader))]
    NotLeader { leader: Option<Peer> },
    /// Leadership changed after the command was accepted, so it may or may not take effect. A retry at the new leader
    /// must be idempotent.
    #[error("leadership was lost while the command was in flight{}", leader_hint(.leader))]
    LeaderChanged { leader: Option<Peer> },
    /// The group is being closed.
    #[error("the group is shutting down")]
    ShuttingDown,
    /// The log or the state machine failed, and the group has stopped on this member. Fix the cause and restart the
    /// process.
    #[error(
        "the group stopped on this member: {0}: fix the cause (such as a full or failing disk) and start again"
    )]
    Fatal(String),
    /// The only member cannot apply its log, because its state is corrupt.
    #[error(
        "the database is corrupt and accepts no changes ({0}): restore it from a backup, or copy the readable data to a \
         new cluster"
    )]
    ReadOnly(String),
    /// The state is too corrupt to be opened, and this member cannot take a copy of another.
    #[error(
        "the database is corrupt ({0}): check the disk, and restore the database from a backup"
    )]
    StateCorrupt(String),
    /// The request timed out. A command may still take effect.
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    /// The command exceeds the maximum entry size. Both values are in bytes.
    #[error("command of {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge { size: usize, limit: usize },
    /// This process already has a group with this id open.
    #[error("group {0} is already open")]
    AlreadyOpen(Uuid),
    /// The member list or membership change is invalid.
    #[error("invalid Raft membership: {0}")]
    Members(String),
    /// The leader has removed this member from the group.
    #[error(
        "this server was decommissioned, or replaced by another of its name: to add it again, empty its directories \
         and bootstrap it"
    )]
    Removed,
    /// This member's history is no longer that of its group.
    #[error(
        "this server is fenced, because {0}; its data is unchanged: to add it again, run it with --reset and \
         bootstrap it; to continue from its data instead, stop the other members and run it with --recover"
    )]
    Fenced(String),
    /// The options are inconsistent.
    #[error("invalid Raft options: {0}")]
    Options(String),
    /// The log has damage that a crash cannot explain.
    #[error(
        "{}: corrupt at offset {offset}: {reason}: check the disk and restore the file from a backup", file.display()
    )]
    Corrupt {
        file: PathBuf,
        /// Byte offset of the damage in `file`.
        offset: u64,
        reason: String,
    },
    /// The log is in an older or newer format. It is not damaged, and must not be discarded.
    #[error(
        "{}: the Raft log has format version {found}, but this release supports only version {supported}; the log \
         was not changed: start the release that wrote it, and to change releases, copy the data to a new cluster",
        dir.display()
    )]
    UnsupportedFormat {
        dir: PathBuf,
        found: u8,
        supported: u8,
    },
    /// Acknowledged entries are missing from the log.
    #[error(
        "{}: {}: acknowledged entries are missing: mount the log's disk, configure \
         its previous directory, or restore both state and log from the same backup",
        dir.display(), describe_log_end(*.last, *.applied)
    )]
    LogLost {
        /// Directory of the group.
        dir: PathBuf,
        /// Index of the last entry in the log.
        last: Option<u64>,
        /// Index of the last entry applied to the state.
        applied: Option<u64>,
    },
    /// The state lacks entries that have been purged from the log.
    #[error(
        "{}: the log begins after entry {purged}, but its state machine {}: the purged entries cannot \
         be replayed: mount the state's disk, configure its previous directory, or restore \
         both state and log from the same backup", dir.display(), describe_state(*.applied)
    )]
    StateLost {
        /// Directory of the group.
        dir: PathBuf,
        /// Index of the last purged entry.
        purged: u64,
        /// Index of the last entry applied to the state.
        applied: Option<u64>,
    },
    /// The log belongs to a group that does not include this member.
    #[error(
        "{}: the log belongs to member {}, but this member is {me}: restore the directory that holds its \
         identity, or mount the disk of its own log", dir.display(), names(.members)
    )]
    NotAMember {
        /// Directory of the group.
        dir: PathBuf,
        me: Uuid,
        /// The voters according to the log.
        members: Vec<Uuid>,
    },
    /// A disk operation failed.
    #[error("{}: {action}: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// The state machine failed.
    #[error(transparent)]
    StateMachine(#[from] crate::StateMachineError),
}

fn leader_hint(leader: &Option<Peer>) -> String {
    leader
        .as_ref()
        .map(|peer| format!("; the leader is {} at {}", peer.id, peer.address))
        .unwrap_or_default()
}

fn describe_log_end(last: Option<u64>, applied: Option<u64>) -> String {
    let log = last.map_or("the log has no entry".to_owned(), |last| {
        format!("the log ends with entry {last}")
    });
    let state = match applied {
        None => "shows that a log existed".to_owned(),
        some => describe_state(some),
    };
    format!("{log}, but its state machine {state}")
}

fn describe_state(applied: Option<u64>) -> String {
    applied.map_or("is empty".to_owned(), |applied| {
        format!("is applied up to entry {applied}")
    })
}

fn names(members: &[Uuid]) -> String {
    let names: Vec<_> = members.iter().map(Uuid::to_string).collect();
    names.join(", ")
}

/// Returns a function that wraps an I/O error with the failed action and its path.
pub(crate) fn io_error(
    action: &'static str,
    path: &std::path::Path,
) -> impl FnOnce(std::io::Error) -> RaftError {
    let path = path.to_path_buf();
    move |source| RaftError::Io {
        action,
        path,
        source,
    }
}
