//! The REST API under `/api/v1`: Apache Ozone's paths, and those of the console (docs/operations/monitoring.md).

mod accounting;
mod actions;
mod browse;
mod bucket;
mod cluster;
mod containers;
mod error;
mod files;
mod history;
mod hosts;
mod keys;
mod live;
mod namespace;
pub(crate) mod openapi;
mod people;
mod protection;
pub(crate) mod replies;
mod restore;
mod routes;
mod settings;
mod share;
mod sizes;
mod undelete;
mod users;
mod versions;

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::StatusCode;
use axum::http::request::Parts;
use ozone_client::Client;
use ozone_client::objects::KeyName;
use ozone_http::query;
use ozone_proto::scm::scm_admin_service_client::ScmAdminServiceClient;
use serde::de::DeserializeOwned;
use tonic::transport::Channel;

pub(crate) use self::error::{ApiError, Result};
use self::openapi::Parameters;
use self::replies::Json;
pub(crate) use self::routes::routes;
pub(crate) use self::undelete::UNDELETES;
use crate::cluster::Observation;
use crate::namespace_copy::{self, View};
use crate::web::{App, Visitor};
pub(crate) use accounting::RecentShares;

/// Entries of a page, by default and at most.
const PAGE: usize = 1000;
/// How long a request waits for SCM, or for the OM's monitoring service.
const DEADLINE: Duration = Duration::from_secs(10);

/// One request.
pub(crate) struct Call {
    app: Arc<App>,
    visitor: Visitor,
    /// Those of the query, and the placeholders of the route.
    parameters: HashMap<String, String>,
    declared: Parameters,
}

impl FromRequestParts<Arc<App>> for Call {
    type Rejection = ApiError;

    async fn from_request_parts(head: &mut Parts, app: &Arc<App>) -> Result<Self> {
        let visitor = head
            .extensions
            .get::<Visitor>()
            .cloned()
            .unwrap_or_default();
        visitor.check_sees_anything()?;
        let mut parameters = query(&head.uri);
        let placeholders = RawPathParams::from_request_parts(head, app)
            .await
            .map_err(ApiError::invalid)?;
        parameters.extend(
            placeholders
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned())),
        );
        Ok(Self {
            app: app.clone(),
            visitor,
            parameters,
            declared: head.extensions.get().cloned().unwrap_or_default(),
        })
    }
}

impl Call {
    /// Returns an empty text for an absent parameter.
    fn text(&self, name: &str) -> &str {
        debug_assert!(
            self.declared.contains(name),
            "the route does not declare the parameter {name}"
        );
        self.parameters.get(name).map_or("", String::as_str)
    }

    fn parsed<T: FromStr<Err: std::fmt::Display>>(&self, name: &str, default: T) -> Result<T> {
        match self.text(name) {
            "" => Ok(default),
            text => text.parse().map_err(|error| {
                ApiError::invalid(format!("the parameter {name} is {text:?}: {error}"))
            }),
        }
    }

    /// As in Apache Ozone, a negative limit asks for as many as possible.
    fn limit(&self) -> Result<usize> {
        Ok(usize::try_from(self.parsed("limit", -1_i64)?).map_or(PAGE, |limit| limit.min(PAGE)))
    }

    fn seen(&self) -> Observation {
        self.app.recon.seen()
    }

    async fn client(&self) -> Result<Client> {
        self.visitor.client(&self.app).await
    }

    fn scm(&self) -> Result<ScmAdminServiceClient<Channel>> {
        Ok(self.app.recon.probe.scm_leader(&self.seen())?)
    }

    /// Reads the copy of the namespace on a blocking thread. Fails until the first copy is complete.
    async fn read<T: Send + 'static>(
        &self,
        query: impl FnOnce(&View<'_>) -> namespace_copy::Result<T> + Send + 'static,
    ) -> Result<T> {
        let recon = self.app.recon.clone();
        let status = recon.copy_status();
        if !status.is_complete() {
            let reason = status.error.unwrap_or_else(|| "try again soon".to_owned());
            return Err(ApiError::unavailable(format!(
                "Recon has not copied the namespace yet: {reason}"
            )));
        }
        Ok(ozone_kv::blocking(move || query(&recon.copy.view())).await??)
    }
}

/// Splits `/volume/bucket/key`. The missing parts are empty.
fn key_name(path: &str) -> KeyName<'_> {
    let mut parts = path.trim_start_matches('/').splitn(3, '/');
    let [volume, bucket, key] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    KeyName {
        volume,
        bucket,
        key,
    }
}

pub(crate) fn parse_body<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body)
        .map_err(|error| ApiError::invalid(format!("the body is not understood: {error}")))
}

/// Awaits a call to a server.
pub(crate) async fn within_deadline<T>(
    call: impl Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T> {
    let late = |_| {
        ApiError::new(
            StatusCode::GATEWAY_TIMEOUT,
            "the server does not answer: `ozone doctor` tells why",
        )
    };
    Ok(tokio::time::timeout(DEADLINE, call)
        .await
        .map_err(late)??
        .into_inner())
}
