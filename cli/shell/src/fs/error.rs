//! Errors of `ozone fs`, worded as in Hadoop's shell.

use std::io;

use ozone_client::ofs::OfsError;

use crate::error::CliError;

/// The failure of a command, or of one of its arguments.
#[derive(Debug, thiserror::Error)]
pub(super) enum FsError {
    /// An invalid command line. Printed with the usage; the exit code is 255.
    #[error("{0}")]
    Argument(String),
    /// The bucket does not have a filesystem layout.
    #[error("{0}")]
    Layout(String),
    #[error("`{path}': {reason}")]
    Path {
        /// As the user wrote it.
        path: String,
        reason: String,
    },
    #[error("{0}")]
    Other(String),
    /// Standard output cannot be written, which aborts the command.
    #[error("Unable to write to output stream: {0}")]
    Output(io::Error),
}

/// An error from a filesystem, without a path. [`BackendError::at`] adds the path as the user wrote it.
#[derive(Debug, thiserror::Error)]
pub(super) enum BackendError {
    #[error(transparent)]
    Ofs(#[from] OfsError),
    #[error(transparent)]
    Local(#[from] io::Error),
}

pub(super) type Result<T, E = FsError> = std::result::Result<T, E>;

impl FsError {
    pub(super) fn argument(reason: impl std::fmt::Display) -> Self {
        Self::Argument(reason.to_string())
    }

    pub(super) fn path(path: &str, reason: impl Into<String>) -> Self {
        Self::Path {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }

    pub(super) fn missing(path: &str) -> Self {
        Self::path(path, OfsError::NotFound.to_string())
    }

    pub(super) fn exists(path: &str) -> Self {
        Self::path(path, OfsError::Exists.to_string())
    }

    /// An object-store bucket is a usage error as an argument, but an ordinary error during a traversal.
    pub(super) fn of_argument(self) -> Self {
        match self {
            Self::Layout(text) => Self::Argument(text),
            other => other,
        }
    }

    /// Whether the error aborts the whole command.
    pub(super) fn is_fatal(&self) -> bool {
        matches!(self, Self::Argument(_) | Self::Output(_))
    }
}

impl BackendError {
    pub(super) fn is_missing(&self) -> bool {
        match self {
            Self::Ofs(error) => matches!(error, OfsError::NotFound),
            Self::Local(error) => matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ),
        }
    }

    /// Whether a file could not be created because its name is in use.
    pub(super) fn is_already_exists(&self) -> bool {
        match self {
            Self::Ofs(error) => matches!(error, OfsError::Exists | OfsError::IsADirectory),
            Self::Local(error) => matches!(
                error.kind(),
                io::ErrorKind::AlreadyExists | io::ErrorKind::IsADirectory
            ),
        }
    }

    pub(super) fn is_not_empty(&self) -> bool {
        match self {
            Self::Ofs(error) => matches!(error, OfsError::NotEmpty),
            Self::Local(error) => error.kind() == io::ErrorKind::DirectoryNotEmpty,
        }
    }

    /// Whether the directory that a glob searches is missing or is not a directory.
    pub(super) fn matches_nothing(&self) -> bool {
        self.is_missing() || matches!(self, Self::Ofs(OfsError::NotADirectory))
    }

    /// Converts this into an error about `path`.
    pub(super) fn at(self, path: &str) -> FsError {
        match self {
            Self::Ofs(error) => from_ofs(error, path),
            Self::Local(error) => FsError::path(path, io_message(&error)),
        }
    }
}

fn from_ofs(error: OfsError, path: &str) -> FsError {
    match error {
        OfsError::NotFound
        | OfsError::Exists
        | OfsError::IsADirectory
        | OfsError::NotADirectory
        | OfsError::NotEmpty
        | OfsError::NotRegular
        | OfsError::ReadOnly => FsError::path(path, error.to_string()),
        OfsError::Layout { .. } => FsError::Layout(error.to_string()),
        OfsError::OtherBucket
        | OfsError::Refused(_)
        | OfsError::Invalid(_)
        | OfsError::Unknown { .. } => FsError::Other(error.to_string()),
        OfsError::Client(error) => CliError::from(error).into(),
    }
}

fn io_message(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => OfsError::NotFound.to_string(),
        io::ErrorKind::AlreadyExists => OfsError::Exists.to_string(),
        io::ErrorKind::IsADirectory => OfsError::IsADirectory.to_string(),
        io::ErrorKind::NotADirectory => OfsError::NotADirectory.to_string(),
        io::ErrorKind::DirectoryNotEmpty => OfsError::NotEmpty.to_string(),
        io::ErrorKind::PermissionDenied => "Permission denied".to_owned(),
        _ => error.to_string(),
    }
}

impl From<CliError> for FsError {
    fn from(error: CliError) -> Self {
        match error {
            CliError::Output(error) => Self::Output(error),
            other => Self::Other(other.report()),
        }
    }
}
