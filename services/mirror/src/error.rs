//! The failures of a mirror.

use ozone_client::ClientError;
use ozone_client::wire::om::Status;

/// The reason a command has failed.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// The state of the source or the target forbids the command. A retry cannot help.
    #[error("{0}")]
    Refused(String),
    /// A cluster has rejected a request, or is unreachable.
    #[error("{0}{remedy}", remedy = remedy_of(.0))]
    Client(ClientError),
    /// A cluster cannot serve the content of one file.
    #[error("{0}")]
    Unreadable(ClientError),
    /// An object of a store is missing, or fails its checksum.
    #[error("{0}")]
    Damaged(String),
    /// An import leaves an object to its next pass, and has counted it.
    #[error("the object has changed since its listing")]
    Postponed,
    /// The source has lost the named snapshot during its round.
    #[error(
        "the snapshot {0} of this round is gone, probably because another `ozone mirror` has taken over: see `ozone mirror status`"
    )]
    Overtaken(String),
    /// The target has changed between its inspection and the first update, which would have fenced other processes off.
    #[error(transparent)]
    StaleClaim(Box<Self>),
    /// The restore of the last complete round has not succeeded.
    #[error("cannot roll {bucket} back: {reason}")]
    Rollback {
        /// The bucket's address.
        bucket: String,
        /// The error of the restore.
        reason: String,
    },
    /// An S3 store has rejected a request, or is unreachable.
    #[error("{url}: {reason} (AWS_ENDPOINT_URL and the other AWS_* variables describe the store)")]
    Store {
        /// The address in the store.
        url: String,
        /// The error of the request.
        reason: String,
    },
    /// A message in a store matches its checksum, but not its format.
    #[error("the mirror is unreadable: {0}")]
    Format(#[from] prost::DecodeError),
    /// A transfer has panicked.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    /// The figures could not be printed.
    #[error("standard output: {0}")]
    Output(std::io::Error),
}

pub(crate) type Result<T, E = MirrorError> = std::result::Result<T, E>;

impl From<ClientError> for MirrorError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

/// The OM's message about a quota is that of a single write.
fn remedy_of(error: &ClientError) -> &'static str {
    match error.om_status() {
        Some(Status::QuotaExceeded) => {
            " Raise that quota at the receiving end, and repeat the command."
        }
        _ => "",
    }
}

impl MirrorError {
    pub(crate) fn om_status(&self) -> Option<Status> {
        match self {
            Self::Client(error) => error.om_status(),
            Self::StaleClaim(error) => error.om_status(),
            _ => None,
        }
    }

    /// Whether other files can succeed after the transfer of one has failed in this way.
    pub(crate) fn concerns_one_file(&self) -> bool {
        matches!(
            self,
            Self::Unreadable(_) | Self::Damaged(_) | Self::Postponed
        ) || self.om_status() == Some(Status::QuotaExceeded)
    }

    /// Whether an entry of the round's snapshot may be the cause, so that a newer snapshot can succeed.
    pub(crate) fn blames_snapshot(&self) -> bool {
        matches!(self, Self::Unreadable(_))
            || matches!(
                self.om_status(),
                Some(Status::QuotaExceeded | Status::InvalidRequest)
            )
    }

    /// Whether a continuous mirror gives up.
    pub(crate) fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Refused(_) | Self::StaleClaim(_) | Self::Output(_)
        ) || matches!(
            self.om_status(),
            Some(Status::Fenced | Status::PermissionDenied | Status::InvalidBucketState)
        )
    }
}
