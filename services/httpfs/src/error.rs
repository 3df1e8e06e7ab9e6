//! Errors as the Java exceptions that HDFS reports, which clients in all languages match by name.

use std::fmt::Display;

use http::StatusCode;
use ozone_admission::Busy;
use ozone_client::ClientError;
use ozone_client::ofs::OfsError;
use ozone_client::wire::om::Status;
use serde_json::{Value, json};

/// The kinds of errors that clients tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exception {
    IllegalArgument,
    Unsupported,
    Unauthenticated,
    InvalidToken,
    AccessControl,
    FileNotFound,
    FileAlreadyExists,
    ParentNotDirectory,
    NotEmpty,
    QuotaExceeded,
    /// Any other refusal.
    Io,
    Unavailable,
    Internal,
    /// A change may have taken effect. Clients repeat a request after an error status, so none is sent.
    UnknownOutcome,
}

/// The failure of a request.
#[derive(Debug)]
pub(crate) struct RemoteError {
    pub(crate) exception: Exception,
    pub(crate) message: String,
}

pub(crate) type Result<T, E = RemoteError> = std::result::Result<T, E>;

impl Exception {
    pub(crate) fn with(self, message: impl Display) -> RemoteError {
        RemoteError {
            exception: self,
            message: message.to_string(),
        }
    }

    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::IllegalArgument | Self::Unsupported => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::FileNotFound => StatusCode::NOT_FOUND,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Internal | Self::UnknownOutcome => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::FORBIDDEN,
        }
    }

    fn class(self) -> &'static str {
        match self {
            Self::IllegalArgument => "java.lang.IllegalArgumentException",
            Self::Unsupported => "java.lang.UnsupportedOperationException",
            Self::Unauthenticated | Self::InvalidToken => "java.lang.SecurityException",
            Self::AccessControl => "org.apache.hadoop.security.AccessControlException",
            Self::FileNotFound => "java.io.FileNotFoundException",
            Self::FileAlreadyExists => "org.apache.hadoop.fs.FileAlreadyExistsException",
            Self::ParentNotDirectory => "org.apache.hadoop.fs.ParentNotDirectoryException",
            Self::NotEmpty => "org.apache.hadoop.fs.PathIsNotEmptyDirectoryException",
            Self::QuotaExceeded => "org.apache.hadoop.hdfs.protocol.QuotaExceededException",
            Self::Io | Self::Unavailable | Self::Internal | Self::UnknownOutcome => {
                "java.io.IOException"
            }
        }
    }
}

impl RemoteError {
    /// Returns the body of the response to a request for `path`. Clients also match parts of these messages.
    pub(crate) fn to_json(&self, path: &str) -> Value {
        let (class, text) = (self.exception.class(), &self.message);
        let message = match self.exception {
            // Hadoop's client then fetches a new token.
            Exception::InvalidToken => format!(
                "Failed to obtain user group information: org.apache.hadoop.security.token.SecretManager$InvalidToken: {text}"
            ),
            Exception::FileNotFound
            | Exception::FileAlreadyExists
            | Exception::ParentNotDirectory
            | Exception::NotEmpty => {
                format!("{text}: {path}")
            }
            _ => text.clone(),
        };
        json!({ "RemoteException": { "exception": class.rsplit('.').next(), "javaClassName": class, "message": message } })
    }
}

impl From<OfsError> for RemoteError {
    fn from(error: OfsError) -> Self {
        match &error {
            OfsError::NotFound => Exception::FileNotFound.with("File does not exist"),
            OfsError::IsADirectory => Exception::FileNotFound.with("Path is not a file"),
            OfsError::Exists => Exception::FileAlreadyExists.with("File already exists"),
            OfsError::NotADirectory => {
                Exception::ParentNotDirectory.with("Parent path is not a directory")
            }
            OfsError::NotEmpty => Exception::NotEmpty.with(&error),
            OfsError::ReadOnly => Exception::AccessControl.with("Snapshots are read-only"),
            OfsError::Invalid(_) | OfsError::Unknown { .. } | OfsError::Layout { .. } => {
                Exception::IllegalArgument.with(&error)
            }
            OfsError::NotRegular | OfsError::OtherBucket | OfsError::Refused(_) => {
                Exception::Io.with(&error)
            }
            OfsError::Client(error) => exception_of(error).with(error),
        }
    }
}

fn exception_of(error: &ClientError) -> Exception {
    match error {
        _ if error.is_transient() => Exception::Unavailable,
        ClientError::Om { status, .. } => match status {
            Status::PermissionDenied | Status::AccessDenied => Exception::AccessControl,
            Status::Stale => Exception::FileNotFound,
            Status::QuotaExceeded => Exception::QuotaExceeded,
            Status::InvalidRequest
            | Status::InvalidKeyName
            | Status::InvalidBucketName
            | Status::InvalidVolumeName => Exception::IllegalArgument,
            Status::InternalError | Status::MetadataError => Exception::Internal,
            _ => Exception::Io,
        },
        ClientError::Names(_) => Exception::IllegalArgument,
        ClientError::Unknown { .. } => Exception::UnknownOutcome,
        _ => Exception::Internal,
    }
}

impl From<ClientError> for RemoteError {
    fn from(error: ClientError) -> Self {
        OfsError::from(error).into()
    }
}

impl From<Busy> for RemoteError {
    fn from(error: Busy) -> Self {
        Exception::Unavailable.with(error)
    }
}

impl From<tokio::task::JoinError> for RemoteError {
    fn from(error: tokio::task::JoinError) -> Self {
        Exception::Internal.with(error)
    }
}
