//! `ozone forwarder`: offers a gateway's container endpoint by plain HTTP on this host (docs/operations/users.md).
//!
//! Some clients trust no private authority for that endpoint. The forwarder has no credentials, and keeps no key.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, Request, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use clap::Args;
use ozone_security::oidc::calls::check_url;
use ozone_security::web_client::{self, WebClient};
use serde_json::json;

use crate::daemon::blocking;
use crate::{output, signals};

/// Deadline of a request. The gateway waits through an election.
const DEADLINE: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct ForwarderArgs {
    /// The URL of the S3 gateway, such as https://s3.example.org.
    gateway: String,
    /// The address to listen on: a loopback address, or a link-local one such as 169.254.170.23:80.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9911")]
    listen: SocketAddr,
    /// A PEM file with the CA that signed the gateway's certificate. Default: the system's CAs.
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
}

pub(crate) async fn run(args: ForwarderArgs) -> Result<()> {
    let ForwarderArgs {
        gateway,
        listen,
        authority,
    } = args;
    check_url(&gateway)?;
    ensure!(
        listen.ip().is_loopback() || matches!(listen.ip(), IpAddr::V4(it) if it.is_link_local()),
        "tokens would reach {listen} unencrypted: listen on 127.0.0.1 or 169.254.170.23"
    );
    let client = blocking(move || web_client::new(authority.as_deref())).await??;
    let listener = tokio::net::TcpListener::bind(listen).await;
    let listener =
        listener.with_context(|| format!("cannot listen on {listen}: choose another --listen"))?;
    output::line(format!(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://{}/ROLE",
        listener.local_addr()?
    ))?;
    let answer = move |uri: Uri, headers: HeaderMap| async move {
        let target = uri.path_and_query().map_or("/", |it| it.as_str());
        let url = format!("{}/_sts{target}", gateway.trim_end_matches('/'));
        forward(&client, &url, &headers).await
    };
    let router = Router::new().route("/{role}", get(answer));
    tokio::select! {
        served = axum::serve(listener, router).into_future() => Ok(served?),
        stopped = signals::stop() => stopped,
    }
}

async fn forward(client: &WebClient, url: &str, headers: &HeaderMap) -> Response {
    let mut request = Request::get(url);
    if let Some(token) = headers.get(header::AUTHORIZATION) {
        request = request.header(header::AUTHORIZATION, token);
    }
    let sent = async {
        anyhow::Ok(web_client::fetch(client, request.body(Bytes::new())?, DEADLINE).await?)
    };
    let (status, body) = sent.await.unwrap_or_else(|error| {
        let failure = json!({ "Code": "ServiceUnavailable", "Message": format!("{url}: {error}") });
        (StatusCode::SERVICE_UNAVAILABLE, failure.to_string().into())
    });
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
