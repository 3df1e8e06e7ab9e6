//! Errors of the mount, and their mapping to errno values.

use nix::errno::Errno;
use ozone_client::ClientError;
use ozone_client::data::BlockError;

/// Result of a filesystem operation.
pub(crate) type Result<T, E = FsError> = std::result::Result<T, E>;

/// The error of a filesystem operation.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FsError {
    /// The cluster refused the request or is unreachable.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The mount itself refused the operation.
    #[error("{}", .0.desc())]
    Posix(#[from] Errno),
}

impl From<BlockError> for FsError {
    fn from(error: BlockError) -> Self {
        ClientError::from(error).into()
    }
}

impl FsError {
    /// Returns the errno; never 0.
    pub fn errno(&self) -> i32 {
        match self {
            Self::Client(error) => error.errno(),
            Self::Posix(errno) => *errno as i32,
        }
    }

    /// Whether a retry may succeed once servers or the network recover.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Client(error) if error.is_transient())
    }

    /// Whether an ACL or a policy has refused the request. Other refusals are EPERM.
    pub(crate) fn is_missing_right(&self) -> bool {
        matches!(self, Self::Client(error) if error.is_missing_right())
    }

    /// Whether this error maps to `errno`.
    pub fn is(&self, errno: Errno) -> bool {
        self.errno() == errno as i32
    }
}
