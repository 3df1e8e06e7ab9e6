//! The OM's errors and their status codes.

use ozone_kv::KvError;
use ozone_proto::namespace::ReservationRecall;
use ozone_proto::om::Status;

/// Result of an operation.
pub type Result<T, E = OmError> = std::result::Result<T, E>;

/// A refusal of the request, or a failure of the OM or of a service that it depends on.
#[derive(Debug, thiserror::Error)]
pub enum OmError {
    /// A deterministic outcome of the operation: the same on every replica.
    #[error("{} {message}", .status.as_str_name())]
    Refused {
        /// Protocol code.
        status: Status,
        /// The problem and, if possible, the remedy.
        message: String,
    },
    /// A refusal that lasts until mounts have returned their reservations.
    #[error("{0}")]
    Reserved(String, Box<ReservationRecall>),
    /// A refusal because of an open file. The leader repeats the request for a while, because mounts report closes late.
    #[error("{1}")]
    StillOpen(Status, String),
    /// The database failed or is corrupt. During apply, this stops the replica.
    #[error("om.db: {0}")]
    Storage(String),
    /// Rows contradict each other before a step that cannot be undone. During apply, this halts the replica.
    #[error(
        "om.db is inconsistent: {0}: run `ozone admin fsck`, and replace this OM or restore a backup"
    )]
    Inconsistent(String),
    /// The rows are not in memory. The caller must repeat the read on a blocking thread.
    #[error("om.db: not in memory")]
    NotInMemory,
    /// This OM does not lead.
    #[error("this OM is not the leader: if none is, start a majority of the OMs")]
    NotLeader {
        /// `host:port` of the leader's client listener, where known.
        leader: Option<String>,
    },
    /// Admission has turned the request away before it had an effect.
    #[error(transparent)]
    Busy(#[from] ozone_admission::Busy),
    /// The user database of an OM's host has failed.
    #[error("{0}")]
    UserDatabase(String),
    /// A request to SCM failed.
    #[error("SCM: {0}")]
    Scm(String),
    /// A write by the OM to a datanode failed.
    #[error(transparent)]
    Datanode(#[from] ozone_blockio::BlockError),
    /// The Raft group failed.
    #[error(transparent)]
    Raft(#[from] ozone_raft::RaftError),
    /// The OM cannot start with this configuration or data.
    #[error("{0}")]
    Start(String),
}

impl From<KvError> for OmError {
    fn from(error: KvError) -> Self {
        match error {
            KvError::NotInMemory => Self::NotInMemory,
            error => Self::Storage(error.to_string()),
        }
    }
}

impl From<ozone_common::caller::LookupError> for OmError {
    fn from(error: ozone_common::caller::LookupError) -> Self {
        Self::UserDatabase(format!("the OM {error}"))
    }
}

impl OmError {
    pub fn refused(status: Status, message: impl Into<String>) -> Self {
        Self::Refused {
            status,
            message: message.into(),
        }
    }

    /// Returns whether this is a deterministic outcome of the request. Callers must propagate all other errors.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Refused { .. } | Self::Reserved(..) | Self::StillOpen(..)
        )
    }

    /// The protocol code of this error.
    pub fn status(&self) -> Status {
        match self {
            Self::Refused { status, .. } | Self::StillOpen(status, _) => *status,
            Self::Reserved(..) => Status::QuotaReserved,
            Self::NotLeader { .. } => Status::NotLeader,
            Self::Busy(_) => Status::Busy,
            Self::Scm(_) | Self::Datanode(_) => Status::KeyAllocationError,
            Self::Raft(ozone_raft::RaftError::ReadOnly(_)) => Status::InternalError,
            Self::Raft(_) => Status::RatisError,
            Self::Storage(_)
            | Self::Inconsistent(_)
            | Self::NotInMemory
            | Self::Start(_)
            | Self::UserDatabase(_) => Status::InternalError,
        }
    }

    /// The text without the code, as the protocol carries it.
    pub fn message(&self) -> String {
        match self {
            Self::Refused { message, .. } => message.clone(),
            other => other.to_string(),
        }
    }
}

/// Turns a refusal into `None`, and passes on all other errors.
pub fn unless_refused<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(error) if error.is_refusal() => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Shorthands for the refusals that many operations share.
pub mod refuse {
    use ozone_proto::namespace::BlockSource;

    use super::{OmError, Status};

    /// The name does not exist.
    pub fn not_found(name: &[u8]) -> OmError {
        OmError::refused(
            Status::FileNotFound,
            format!("{} does not exist", String::from_utf8_lossy(name)),
        )
    }

    /// The name is taken.
    pub fn exists(name: &[u8]) -> OmError {
        OmError::refused(
            Status::FileAlreadyExists,
            format!("{} exists", String::from_utf8_lossy(name)),
        )
    }

    /// The reference no longer resolves to the inode.
    pub fn stale(object: u64) -> OmError {
        OmError::refused(Status::Stale, format!("stale reference to inode {object}"))
    }

    /// The directory is gone.
    pub fn no_directory(id: u64) -> OmError {
        OmError::refused(
            Status::DirectoryNotFound,
            format!("directory {id} does not exist"),
        )
    }

    /// The block is in no file and no session writes to it: it may be freed at any time.
    pub fn block(block: &BlockSource) -> OmError {
        OmError::refused(
            Status::Stale,
            format!(
                "block {}/{} is not open for writing",
                block.container, block.local
            ),
        )
    }

    /// The request is malformed or exceeds a limit.
    pub fn invalid(what: impl Into<String>) -> OmError {
        OmError::refused(Status::InvalidRequest, what)
    }

    /// The verb has no apply logic.
    pub fn not_applicable() -> OmError {
        invalid("the request cannot be applied: it is not a write, or is not supported")
    }

    /// The verb has no read logic.
    pub fn not_supported() -> OmError {
        invalid("the request is not supported by this version")
    }

    /// The session has ended, and its resources are released.
    pub fn session(id: u64) -> OmError {
        OmError::refused(Status::SessionExpired, format!("session {id} has expired"))
    }
}
