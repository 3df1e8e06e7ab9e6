//! The refusals and failures of the API. Each becomes a status and `{"message": …}`.

use std::fmt::Display;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ozone_client::ClientError;
use ozone_client::ofs::OfsError;
use ozone_proto::om::Status;
use tonic::Code;

use super::replies::{Failure, Json};
use crate::namespace_copy::CopyError;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    message: String,
}

pub(crate) type Result<T> = std::result::Result<T, ApiError>;

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl Display) -> Self {
        Self {
            status,
            message: message.to_string(),
        }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn unavailable(message: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(crate) fn not_found(path: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("{path} does not exist"))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (
            self.status,
            Json(Failure {
                message: self.message,
            }),
        )
            .into_response()
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        let status = match (OfsError::from(error.clone()), &error, error.om_status()) {
            (OfsError::NotFound, ..) => StatusCode::NOT_FOUND,
            (OfsError::Exists | OfsError::NotEmpty, ..) => StatusCode::CONFLICT,
            (.., Some(Status::PermissionDenied | Status::AccessDenied)) => StatusCode::FORBIDDEN,
            _ if error.is_out_of_space() => StatusCode::INSUFFICIENT_STORAGE,
            (.., Some(Status::QuotaExceeded)) => StatusCode::INSUFFICIENT_STORAGE,
            (.., Some(Status::InternalError | Status::ScmInSafeMode)) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            (.., Some(_)) | (_, ClientError::Names(_) | ClientError::Input { .. }, _) => {
                StatusCode::BAD_REQUEST
            }
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }
}

impl From<OfsError> for ApiError {
    fn from(error: OfsError) -> Self {
        match error {
            OfsError::Client(error) => error.into(),
            OfsError::NotFound => Self::new(StatusCode::NOT_FOUND, error),
            OfsError::Exists | OfsError::NotEmpty => Self::new(StatusCode::CONFLICT, error),
            _ => Self::invalid(error),
        }
    }
}

impl From<tonic::Status> for ApiError {
    fn from(status: tonic::Status) -> Self {
        let code = match status.code() {
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::InvalidArgument | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(code, ozone_rpc::trust::describe(&status))
    }
}

impl From<CopyError> for ApiError {
    fn from(error: CopyError) -> Self {
        let message = format!(
            "Recon's copy of the namespace is unreadable: {error}: stop Recon, and empty ozone.recon.db.dir"
        );
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }
}

impl From<ozone_kv::BlockingError> for ApiError {
    fn from(error: ozone_kv::BlockingError) -> Self {
        Self::unavailable(error)
    }
}

impl From<ozone_common::caller::LookupError> for ApiError {
    fn from(error: ozone_common::caller::LookupError) -> Self {
        Self::unavailable(error)
    }
}
