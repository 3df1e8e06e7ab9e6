//! The OM's errors as the Java client understands them: an exception causes a retry, and a status is final.

use ozone_hadoop::RpcError;
use ozone_proto::om::Status;

use crate::error::OmError;

/// The client tries the next OM.
const NOT_LEADER: &str = "org.apache.hadoop.ozone.om.exceptions.OMNotLeaderException";
/// The client tries the same OM after a pause.
const NOT_READY: &str = "org.apache.hadoop.ozone.om.exceptions.OMLeaderNotReadyException";
/// The client cannot decode a reply with a status from here on.
const FIRST_EXTENSION: i32 = 2000;

/// Returns the exception for an error that a retry can help.
pub(super) fn exception_of(error: &OmError) -> Option<RpcError> {
    let class = match error.status() {
        Status::NotLeader | Status::RatisError | Status::Timeout => NOT_LEADER,
        Status::Busy => NOT_READY,
        _ if awaits_scm(error) => NOT_READY,
        _ => return None,
    };
    Some(RpcError::new(class, error.message()))
}

/// Whether the error lasts only until SCM and enough datanodes are available.
pub(super) fn awaits_scm(error: &OmError) -> bool {
    matches!(
        error.status(),
        Status::ScmInSafeMode | Status::OmNotInitialized | Status::KeyAllocationError
    )
}

/// Returns the nearest status that Apache Ozone has.
pub(super) fn standard(status: Status) -> Status {
    match status {
        Status::Stale | Status::SessionExpired | Status::Fenced => Status::KeyNotFound,
        Status::NotADirectory | Status::IsADirectory => Status::NotAFile,
        Status::CrossDevice | Status::InvalidLoop => Status::KeyRenameError,
        Status::NoSpace => Status::KeyAllocationError,
        Status::NameTooLong => Status::InvalidKeyName,
        Status::ReadOnly => Status::PermissionDenied,
        Status::QuotaReserved => Status::QuotaError,
        _ if i32::from(status) >= FIRST_EXTENSION => Status::InvalidRequest,
        _ => status,
    }
}

pub(super) fn unsupported(subject: &str) -> OmError {
    let message =
        format!("{subject} is not supported over Hadoop RPC: use this cluster's `ozone` command");
    OmError::refused(Status::NotSupportedOperation, message)
}
