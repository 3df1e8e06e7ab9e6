//! Sends signed requests to the gateway over the simulated network.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use ozone_tests::s3::{Request, S3};
use tokio::time::timeout;

use super::record_failure;
use crate::hosts::S3_CLIENT;
use crate::network;
use crate::plan::Plan;

/// During outages, a client abandons a request after this time.
const PATIENCE: Duration = Duration::from_secs(5);

/// Returns a success or `NoSuchKey`, or `None` after a failure that an outage explains.
pub(super) async fn send(plan: &Plan, user: &S3, mut request: Request) -> Option<Response<Bytes>> {
    let line = format!("{} {}", request.method, request.target());
    user.sign(&mut request);
    let patience = if plan.has_outages() {
        PATIENCE
    } else {
        Duration::MAX
    };
    let failure = match timeout(patience, exchange(&user.endpoint, request)).await {
        Ok(Ok(response)) => match (response.status(), element(&response, "Code")) {
            (status, None) if status.is_success() => return Some(response),
            (StatusCode::NOT_FOUND, Some("NoSuchKey")) => return Some(response),
            // A slow copy or completion sends its status first, and an error in the body.
            (status, code) if status.is_server_error() || status.is_success() => {
                format!("{status} {code:?}")
            }
            _ => panic!("{line} has failed with {response:?}"),
        },
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    record_failure(plan, format_args!("{line}: {failure}"));
    None
}

async fn exchange(endpoint: &str, request: Request) -> Result<Response<Bytes>, Box<dyn Error>> {
    let stream = network::interface(S3_CLIENT).connect(endpoint).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let mut head = hyper::Request::builder()
        .method(request.method)
        .uri(request.target());
    for (name, value) in request.headers {
        head = head.header(name, value);
    }
    let request = head.body(Full::new(Bytes::from(request.body)))?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}

/// Returns the text of the first XML element called `name`.
pub(super) fn element<'a>(response: &'a Response<Bytes>, name: &str) -> Option<&'a str> {
    let (_, rest) = str::from_utf8(response.body())
        .ok()?
        .split_once(&format!("<{name}>"))?;
    rest.split('<').next()
}

pub(super) fn header<'a>(response: &'a Response<Bytes>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}
