//! Makes share links, and serves their files without a sign-in.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderValue, Uri, header};
use axum::response::Response;
use ozone_http::query;
use ozone_telemetry::request::begin_traced;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::replies::actions::ShareLink;
use super::{ApiError, Call, Result, files, key_name};
use crate::web::{App, SharedFile, Visitor};

/// As for a presigned URL.
const MAX_SECONDS: u64 = 7 * 24 * 3600;

/// Fails unless the visitor can read the file now. The link ends no later than the key that signs it.
pub(super) async fn create(
    call: &Call,
    path: String,
    snapshot: String,
    seconds: u64,
) -> Result<ShareLink> {
    if !(1..=MAX_SECONDS).contains(&seconds) {
        return Err(ApiError::invalid(format!(
            "a link lasts for at most a week: give 1 to {MAX_SECONDS} seconds"
        )));
    }
    let client = call.client().await?;
    files::open(client.objects(), key_name(&path), &snapshot).await?;
    let file = SharedFile {
        path,
        snapshot,
        expires_ms: (call.app.recon.now_ms() + seconds * 1000).min(call.visitor.expires_ms()),
    };
    Ok(ShareLink {
        token: file.token(&call.visitor)?,
        expires: file.expires_ms,
        origin: call.app.public_url.clone().unwrap_or_default(),
    })
}

pub(super) async fn download(
    State(app): State<Arc<App>>,
    Extension(recipient): Extension<Visitor>,
    uri: Uri,
) -> Result<Response> {
    let token = query(&uri).remove("token").unwrap_or_default();
    begin_traced("console", "download", serve(&app, &token, &recipient)).await
}

async fn serve(app: &App, token: &str, recipient: &Visitor) -> Result<Response> {
    let (file, signer) = SharedFile::redeem(app, token, recipient).await?;
    let (client, name) = (signer.client(app).await?, key_name(&file.path));
    let (reader, _) = files::open(client.objects(), name, &file.snapshot).await?;
    let mut response = files::send(reader, name.key, false).await?;
    let own_name = name.key.rsplit('/').next().unwrap_or_default();
    let encoded = utf8_percent_encode(own_name, NON_ALPHANUMERIC);
    let disposition = HeaderValue::from_str(&format!("attachment; filename*=UTF-8''{encoded}"));
    response.headers_mut().insert(
        header::CONTENT_DISPOSITION,
        disposition.map_err(ApiError::invalid)?,
    );
    Ok(response)
}
