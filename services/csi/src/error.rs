//! The errors of the driver. The orchestrator chooses its next step by their status codes.

use std::io::{self, ErrorKind};
use std::path::Path;

use ozone_client::ClientError;
use ozone_client::wire::om::Status as OmStatus;
use tonic::{Code, Status};

/// The failure of a call, or of a plugin.
#[derive(Debug, thiserror::Error)]
pub enum CsiError {
    /// The request is incomplete, or asks for an unsupported feature.
    #[error("{0}")]
    Invalid(String),
    /// The volume or the snapshot does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The name or the path is in use for something else.
    #[error("{0}")]
    Conflict(String),
    /// The call can succeed only after another change.
    #[error("{0}")]
    Refused(String),
    /// The size is not possible.
    #[error("{0}")]
    Size(String),
    /// Another call works on this volume, snapshot or path.
    #[error("an earlier call for {0} is still running: repeat this one")]
    Busy(String),
    /// The plugin or a mount is being replaced, so a later call may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A mount, a server or a system call has failed.
    #[error("{0}")]
    Failed(String),
    /// A call to the cluster has failed.
    #[error(transparent)]
    Cluster(#[from] ClientError),
}

pub(crate) type Result<T, E = CsiError> = std::result::Result<T, E>;

impl CsiError {
    pub(crate) fn missing(field: &str) -> Self {
        Self::Invalid(format!("the request needs the field {field}"))
    }

    /// Describes the failure of a system call, such as "mount", on `path`.
    pub(crate) fn system(action: &str, path: &Path, error: impl Into<io::Error>) -> Self {
        let (path, error) = (path.display(), error.into());
        let message = format!("cannot {action} {path}: {error}");
        match error.kind() {
            ErrorKind::NotFound
            | ErrorKind::NotADirectory
            | ErrorKind::DirectoryNotEmpty
            | ErrorKind::ResourceBusy => Self::Refused(message),
            _ => Self::Failed(message),
        }
    }

    pub(crate) fn code(&self) -> Code {
        match self {
            Self::Invalid(_) => Code::InvalidArgument,
            Self::NotFound(_) => Code::NotFound,
            Self::Conflict(_) => Code::AlreadyExists,
            Self::Refused(_) => Code::FailedPrecondition,
            Self::Size(_) => Code::OutOfRange,
            Self::Busy(_) => Code::Aborted,
            Self::Unavailable(_) => Code::Unavailable,
            Self::Failed(_) => Code::Internal,
            Self::Cluster(error) => code_of(error),
        }
    }
}

/// After `Unavailable`, the provisioner assumes that the volume may exist, and repeats the call even for a withdrawn claim.
fn code_of(error: &ClientError) -> Code {
    match error.om_status() {
        _ if error.is_transient() || matches!(error, ClientError::Unknown { .. }) => {
            Code::Unavailable
        }
        _ if error.is_not_found() => Code::NotFound,
        Some(OmStatus::BucketAlreadyExists) => Code::AlreadyExists,
        Some(OmStatus::PermissionDenied | OmStatus::AccessDenied) => Code::PermissionDenied,
        Some(OmStatus::QuotaExceeded | OmStatus::NoSpace) => Code::ResourceExhausted,
        Some(_) => Code::FailedPrecondition,
        None => match error {
            ClientError::Names(_) => Code::InvalidArgument,
            ClientError::Config(_) => Code::FailedPrecondition,
            _ => Code::Internal,
        },
    }
}

impl From<CsiError> for Status {
    fn from(error: CsiError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

/// Turns the error about a missing volume, bucket, snapshot or file into `None`.
pub(crate) fn if_present<T>(result: Result<T, ClientError>) -> Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Refuses an empty field of a request.
pub(crate) fn required<'a>(field: &str, value: &'a str) -> Result<&'a str> {
    match value {
        "" => Err(CsiError::missing(field)),
        value => Ok(value),
    }
}
