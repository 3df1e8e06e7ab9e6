//! Errors of container commands and of startup.
//!
//! An [`OpError`] is sent as a result code and a message. Clients act on the code; the message is for their logs.

use std::io;
use std::path::Path;

use ozone_proto::hdds::datanode::Result as Code;

/// Result of a container command.
pub type OpResult<T> = std::result::Result<T, OpError>;

/// Why a container command failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}: {message}", code.as_str_name())]
pub struct OpError {
    pub code: Code,
    pub message: String,
    /// With `PIPELINE_NOT_LEADER`: the UUID of the leader, if known.
    pub leader: Option<String>,
}

impl OpError {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            leader: None,
        }
    }

    /// An invalid request, which must not be retried.
    pub fn malformed(message: impl Into<String>) -> Self {
        Self::new(Code::MalformedRequest, message)
    }

    /// A fault of this datanode.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::ContainerInternalError, message)
    }

    /// A disk error. A full disk has its own code, so that the client picks another datanode.
    pub fn io(action: &str, path: &Path, cause: &io::Error) -> Self {
        let code = match is_full(cause) {
            true => Code::DiskOutOfSpace,
            false => Code::IoException,
        };
        Self::new(code, format!("{action} {}: {cause}", path.display()))
    }
}

fn is_full(cause: &io::Error) -> bool {
    matches!(
        cause.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Why a datanode cannot start or join its cluster.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting is missing or invalid.
    #[error(transparent)]
    Config(#[from] ozone_config::ConfigError),
    /// An address is invalid, or would expose an unprotected listener to the network.
    #[error("{0}")]
    Address(String),
    /// A directory cannot be used.
    #[error("{}: {action}: {source}", path.display())]
    Io {
        action: &'static str,
        path: std::path::PathBuf,
        source: io::Error,
    },
    /// A directory belongs to another cluster or datanode, or has a newer layout version.
    #[error(
        "{}: {property} is {found}, but this datanode has {expected}{}", path.display(), remedy(property)
    )]
    Foreign {
        path: std::path::PathBuf,
        /// The property that differs.
        property: &'static str,
        /// The value in the file.
        found: String,
        /// The value of this datanode.
        expected: String,
    },
    /// A data directory has lost its filesystem.
    #[error(
        "{} was on a disk at {}, which is not mounted: mount that disk or a new one, or create the file {} to store data without it",
        dir.display(), mount_point.display(), accept_file.display()
    )]
    NotMounted {
        dir: std::path::PathBuf,
        mount_point: std::path::PathBuf,
        /// The file with which the operator accepts the directory.
        accept_file: std::path::PathBuf,
    },
    /// Two data directories hold the same disk, or copies of one.
    #[error(
        "{}: disk {storage_id} is already open at {}: list each disk once in hdds.datanode.dir, and empty a copy",
        dir.display(), other.display()
    )]
    DuplicateVolume {
        dir: std::path::PathBuf,
        storage_id: String,
        other: std::path::PathBuf,
    },
    /// A file is malformed or missing.
    #[error("{}: {reason}", path.display())]
    BadFile {
        path: std::path::PathBuf,
        reason: String,
    },
    /// More volumes have failed than the configuration tolerates.
    #[error(
        "{failed} of {all} data directories cannot be used, {tolerated} may fail (hdds.datanode.failed.data.volumes.tolerated): {first}"
    )]
    Volumes {
        failed: usize,
        all: usize,
        tolerated: u64,
        /// The error of the first failed volume.
        first: String,
    },
    /// A database cannot be opened.
    #[error("{}: {error}", path.display())]
    OpenDatabase {
        path: std::path::PathBuf,
        error: ozone_kv::KvError,
    },
    /// A database is missing or cannot be read.
    #[error("{}: {reason}", path.display())]
    Database {
        path: std::path::PathBuf,
        reason: String,
    },
    /// A listener cannot be opened.
    #[error("{0}")]
    Listen(String),
    #[error(transparent)]
    Raft(#[from] ozone_raft::RaftError),
    /// SCM rejected the registration.
    #[error("SCM {scm} refused this datanode: {reason}")]
    Refused {
        /// Address of the SCM.
        scm: String,
        reason: String,
    },
    /// Security is enabled, but no certificate could be obtained.
    #[error(transparent)]
    Certificate(ozone_security::enrol::EnrolError),
    #[error("the datanode is shutting down")]
    ShuttingDown,
}

/// Returns the advice to append to a mismatch of `property`.
fn remedy(property: &str) -> &'static str {
    match property {
        "datanodeUuid" => {
            " in the file datanode.id (hdds.datanode.id.dir): restore that file, or use the data directories of this datanode"
        }
        _ => "",
    }
}

impl StartError {
    /// Returns a function that wraps an I/O error with its action and path.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io {
            action,
            path,
            source,
        }
    }
}
