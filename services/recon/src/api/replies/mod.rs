//! The bodies of the API's replies. Their doc comments appear in `services/recon/openapi.json`, which `make docs` regenerates.
//!
//! The names of the types share one namespace there.

pub(super) mod accounting;
pub(super) mod actions;
pub(super) mod browse;
pub(super) mod bucket;
pub(super) mod cluster;
pub(super) mod containers;
pub(super) mod files;
pub(super) mod history;
pub(super) mod hosts;
pub(super) mod keys;
pub(super) mod live;
pub(super) mod namespace;
pub(super) mod people;
pub(super) mod protection;
pub(crate) mod restore;
pub(super) mod settings;
pub(super) mod undelete;
pub(super) mod users;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ozone_http::json_response;
use serde::Serialize;
use utoipa::ToSchema;

/// Sends a reply as JSON.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_string(&self.0) {
            Ok(text) => json_response(text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

/// An object without fields.
#[derive(Serialize, ToSchema)]
pub(crate) struct Empty {}

/// The visitor and its rights.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SessionInfo {
    /// Null for a guest.
    pub(crate) user: Option<String>,
    pub(crate) administrator: bool,
    pub(crate) sees_anything: bool,
    pub(crate) sees_cluster: bool,
    /// Each change of a browser repeats it in the header `X-CSRF-Token`.
    pub(crate) token: Option<String>,
}

/// The issuers of OpenID Connect at which the console is registered.
#[derive(Serialize, ToSchema)]
pub(crate) struct IssuerChoices {
    pub(crate) issuers: Vec<IssuerChoice>,
}

/// An issuer of OpenID Connect.
#[derive(Serialize, ToSchema)]
pub(crate) struct IssuerChoice {
    pub(crate) name: String,
    /// The page at which a browser begins its sign-in.
    pub(crate) url: String,
}

/// The body of a refusal or a failure.
#[derive(Serialize, ToSchema)]
pub(crate) struct Failure {
    pub(crate) message: String,
}
