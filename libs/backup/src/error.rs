//! The errors of backups and restores.

use std::io;
use std::path::{Path, PathBuf};

use ozone_config::ConfigError;

pub type Result<T, E = BackupError> = std::result::Result<T, E>;

/// Why a backup cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A setting or an argument is unusable. The text has the remedy.
    #[error("{0}")]
    Invalid(String),
    #[error("{}: {cause}", path.display())]
    Io { path: PathBuf, cause: io::Error },
    #[error("{url}: {cause}")]
    S3 { url: String, cause: String },
    /// A stored object, by its name in the repository.
    #[error("{0} is missing or corrupt")]
    Damaged(String),
    #[error(
        "{} must keep {needed} free for the database: free space, lower ozone.backup.keep, or set ozone.backup.dir \
         to another disk", dir.display()
    )]
    NoSpace { dir: PathBuf, needed: String },
    /// The member is cut off from its group, or its replica is damaged.
    #[error("this member has no current state to back up: {0}")]
    NotCurrent(String),
    #[error("the previous copy has not finished: check the data disks of this host")]
    CopyStalled,
    #[error("cannot read the database of a backup: {0}")]
    Database(#[from] ozone_kv::KvError),
    #[error("cannot encrypt: the system has no random numbers")]
    Encryption,
    #[error("the server is stopping")]
    Stopped,
}

/// Adds the path to an I/O error.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> BackupError + '_ {
    move |cause| BackupError::Io {
        path: path.to_owned(),
        cause,
    }
}
