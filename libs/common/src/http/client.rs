//! Single HTTP requests, without TLS.

use std::time::Duration;

use axum::http::{Method, Request, Uri, header};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// A request got no successful response.
#[derive(Debug, thiserror::Error)]
#[error("{url}: {reason}")]
pub struct FetchError {
    url: String,
    reason: Box<dyn std::error::Error + Send + Sync>,
}

/// Sends a GET request to an `http://` URL, or with `json` a POST request. Returns the body of the response.
pub async fn fetch(url: &str, json: Option<String>, limit: Duration) -> Result<Bytes, FetchError> {
    let outcome = tokio::time::timeout(limit, exchange(url, json)).await;
    let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
    outcome.map_err(|reason| FetchError {
        url: url.to_owned(),
        reason,
    })
}

async fn exchange(
    url: &str,
    json: Option<String>,
) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
    let uri: Uri = url.parse()?;
    let server = uri.authority().filter(|_| uri.scheme_str() == Some("http"));
    let server = server.ok_or("the URL must begin with http://")?;
    let stream = TcpStream::connect(format!(
        "{}:{}",
        server.host(),
        server.port_u16().unwrap_or(80)
    ))
    .await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = Request::builder()
        .method(if json.is_some() {
            Method::POST
        } else {
            Method::GET
        })
        .uri(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, server.as_str())
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(json.unwrap_or_default())))?;
    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(format!("status {}", response.status()).into());
    }
    Ok(Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
        .collect()
        .await?
        .to_bytes())
}
