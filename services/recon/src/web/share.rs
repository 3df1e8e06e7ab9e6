//! Share links (docs/operations/monitoring.md).
//!
//! The key of a session signs a link, so Recon stores nothing, and the link ends with that key. A presigned URL cannot
//! serve: a console key signs no S3 request, and gateways reach only the S3 volumes.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ozone_telemetry::audit::shortened;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::visitor::{Visitor, equal, sign, unauthorized};
use super::{App, session};
use crate::api::{ApiError, Result};

const PURPOSE: &str = "ozone share link 1\n";
const INVALID: &str = "the link is incomplete, or its key has been deleted: ask for a new link";

/// The file that a link opens.
#[derive(Serialize, Deserialize)]
pub(crate) struct SharedFile {
    pub(crate) path: String,
    /// Empty for the current file.
    pub(crate) snapshot: String,
    pub(crate) expires_ms: u64,
}

fn decode(payload: &str) -> Option<(String, SharedFile)> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

impl SharedFile {
    /// Returns the token of a link that has the rights of `visitor`.
    pub(crate) fn token(&self, visitor: &Visitor) -> Result<String> {
        let Some(key) = visitor.user.as_ref().and_then(|it| it.key.as_ref()) else {
            return Err(unauthorized("sign in to share a file"));
        };
        let text = serde_json::to_vec(&(&key.access_key, self)).map_err(ApiError::invalid)?;
        let payload = URL_SAFE_NO_PAD.encode(text);
        Ok(format!(
            "{payload}.{}",
            sign(&key.secret, PURPOSE, &payload)?
        ))
    }

    /// Returns the file of a valid token, and the visitor that has signed it, at the address of the `recipient`.
    pub(crate) async fn redeem(
        app: &App,
        token: &str,
        recipient: &Visitor,
    ) -> Result<(Self, Visitor)> {
        let (payload, signature) = token.split_once('.').unwrap_or_default();
        let (access_key, file) = decode(payload).ok_or_else(|| unauthorized(INVALID))?;
        if app.recon.now_ms() >= file.expires_ms {
            return Err(unauthorized("the link has expired: ask for a new link"));
        }
        let fits =
            |secret: &str| sign(secret, PURPOSE, payload).is_ok_and(|own| equal(&own, signature));
        let check = session::verify_by(app, &access_key, &fits);
        let params = json!({ "path": shortened(&file.path) });
        let user =
            session::audited(app, ("SHARE_LINK", params), &access_key, INVALID, check).await?;
        let visitor = Visitor {
            user: Some(user),
            origin: recipient.origin,
            ..Visitor::guest(app)
        };
        Ok((file, visitor))
    }
}
