//! Typed errors of path operations, which each gateway translates for its own clients.

use ozone_proto::om::Status;

use crate::ClientError;

/// The error of a path operation.
#[derive(Debug, Clone, thiserror::Error)]
pub enum OfsError {
    /// The path does not exist.
    #[error("No such file or directory")]
    NotFound,
    /// The path exists already.
    #[error("File exists")]
    Exists,
    /// A directory where a file is needed.
    #[error("Is a directory")]
    IsADirectory,
    /// A file where a directory is needed.
    #[error("Is not a directory")]
    NotADirectory,
    /// A symbolic link, or another file without content.
    #[error("Is not a regular file")]
    NotRegular,
    /// A directory that is not empty.
    #[error("Directory is not empty")]
    NotEmpty,
    /// An attempt to modify a snapshot.
    #[error("Read-only file system")]
    ReadOnly,
    /// Source and target are in different buckets.
    #[error("Cannot rename across different volumes or buckets")]
    OtherBucket,
    /// The bucket's layout has no directories.
    #[error(
        "Bucket: {bucket} has layout: {layout}, which does not support file system semantics. \
         Bucket Layout must be FILE_SYSTEM_OPTIMIZED or LEGACY."
    )]
    Layout {
        /// Bucket name.
        bucket: String,
        /// Layout name.
        layout: &'static str,
    },
    /// A request that the rules of `ofs` do not allow.
    #[error("{0}")]
    Refused(&'static str),
    /// An argument that is malformed or out of range.
    #[error("{0}")]
    Invalid(String),
    /// An unknown user or group.
    #[error("invalid {kind}: {name}")]
    Unknown {
        /// `user` or `group`.
        kind: &'static str,
        /// The name that could not be resolved.
        name: String,
    },
    /// Any other client error.
    #[error(transparent)]
    Client(ClientError),
}

/// The result of a path operation.
pub type Result<T, E = OfsError> = std::result::Result<T, E>;

impl From<ClientError> for OfsError {
    fn from(error: ClientError) -> Self {
        use Status as S;
        let Some(status) = error.om_status() else {
            return Self::Client(error);
        };
        match status {
            S::VolumeNotFound
            | S::BucketNotFound
            // A cycle of links is treated like a dangling link.
            | S::DetectedLoopInBucketLinks
            | S::KeyNotFound
            | S::FileNotFound
            | S::DirectoryNotFound => Self::NotFound,
            S::VolumeAlreadyExists
            | S::BucketAlreadyExists
            | S::KeyAlreadyExists
            | S::FileAlreadyExists
            | S::DirectoryAlreadyExists => Self::Exists,
            S::VolumeNotEmpty | S::BucketNotEmpty | S::DirectoryNotEmpty => Self::NotEmpty,
            S::NotADirectory => Self::NotADirectory,
            S::IsADirectory | S::NotAFile => Self::IsADirectory,
            S::ReadOnly => Self::ReadOnly,
            _ => Self::Client(error),
        }
    }
}
