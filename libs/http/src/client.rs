//! Single HTTP requests, without TLS.

use std::time::Duration;

use axum::BoxError;
use axum::http::StatusCode;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// A request got no successful response.
#[derive(Debug, thiserror::Error)]
#[error("{url}: {source}")]
pub struct FetchError {
    url: String,
    source: BoxError,
}

impl FetchError {
    /// Returns the body, if the server has responded with the status of a failure.
    pub fn body(&self) -> Option<Bytes> {
        Some(self.source.downcast_ref::<Refusal>()?.body.clone())
    }
}

#[derive(Debug, thiserror::Error)]
#[error("status {status}")]
struct Refusal {
    status: StatusCode,
    body: Bytes,
}

/// Sends a GET request to an `http://` URL. Returns the body of the response.
pub async fn fetch(url: &str, limit: Duration) -> Result<Bytes, FetchError> {
    let outcome = tokio::time::timeout(limit, get(url)).await;
    let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
    outcome.map_err(|source| FetchError {
        url: url.to_owned(),
        source,
    })
}

async fn get(url: &str) -> Result<Bytes, BoxError> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let response = client.get(url.parse()?).await?;
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES);
    let body = body.collect().await?.to_bytes();
    if !status.is_success() {
        return Err(Refusal { status, body }.into());
    }
    Ok(body)
}
