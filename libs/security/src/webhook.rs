//! The calls to a webhook.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{HeaderValue, Request, Uri};
use ozone_proto::webhook::Webhook;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::oidc::calls::check_url;
use crate::web_client::{self, WebClient};

/// Deadline of one call.
const DEADLINE: Duration = Duration::from_secs(10);

/// Refuses settings with which no call could succeed, or which expose the token. No error quotes the token.
pub fn check(webhook: &Webhook) -> io::Result<()> {
    let uri = webhook.url.parse::<Uri>().unwrap_or_default();
    let is_https = uri.scheme_str() == Some("https");
    let has_certificate = CertificateDer::from_pem_slice(webhook.authority.as_bytes()).is_ok();
    let faults = [
        (
            !(is_https || uri.scheme_str() == Some("http")) || uri.host().is_none_or(str::is_empty),
            "the URL of a webhook must begin with http:// or https://, and name a host",
        ),
        (
            uri.authority().is_some_and(|it| it.as_str().contains('@')),
            "the URL of a webhook cannot have a user or a password: give a token instead",
        ),
        (
            !webhook.token.bytes().all(|it| it.is_ascii_graphic()),
            "a token must be one word of ASCII characters, without `Bearer`",
        ),
        (
            !webhook.token.is_empty() && check_url(&webhook.url).is_err(),
            "the network could read the token: use https://, or http:// on loopback",
        ),
        (
            !(webhook.authority.is_empty() || (is_https && has_certificate)),
            "an authority must be a certificate in PEM format, and needs a URL with https://",
        ),
    ];
    match faults.into_iter().find(|(applies, _)| *applies) {
        Some((_, fault)) => Err(io::Error::other(fault)),
        None => Ok(()),
    }
}

/// The connections to one webhook. Clones share them.
#[derive(Clone)]
pub struct Receiver {
    client: WebClient,
    url: Uri,
    authorization: Option<HeaderValue>,
}

impl Receiver {
    /// Opens no connection yet. `webhook` has its token in the clear.
    pub async fn new(webhook: &Webhook) -> io::Result<Self> {
        let mut bearer =
            HeaderValue::try_from(format!("Bearer {}", webhook.token)).map_err(io::Error::other)?;
        bearer.set_sensitive(true);
        Ok(Self {
            client: web_client::for_authority(&webhook.authority).await?,
            url: webhook.url.parse().map_err(io::Error::other)?,
            authorization: (!webhook.token.is_empty()).then_some(bearer),
        })
    }

    /// Sends a JSON document. Fails unless the reply has a status from 200 to 299.
    pub async fn post(&self, body: Bytes) -> io::Result<()> {
        let mut request = Request::post(self.url.clone())
            .header(USER_AGENT, "ozone")
            .header(CONTENT_TYPE, "application/json");
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value.clone());
        }
        let request = request.body(body).map_err(io::Error::other)?;
        // The body of a refusal may echo the token.
        let (status, _) = web_client::fetch(&self.client, request, DEADLINE).await?;
        match status.is_success() {
            true => Ok(()),
            false => Err(io::Error::other(format!(
                "the receiver has answered {status}"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_cannot_work_or_expose_the_token_are_refused() {
        for (url, token, authority, fault) in [
            ("http://example.org/a?b", "", "", ""),
            ("https://example.org", "secret", "", ""),
            ("http://127.0.0.1:80", "secret", "", ""),
            ("example.org", "", "", "must begin"),
            ("ftp://example.org", "", "", "must begin"),
            ("https://ann:secret@example.org", "", "", "password"),
            ("https://example.org", "secret\r\nHost: a", "", "one word"),
            ("http://example.org", "secret", "", "could read"),
            ("https://example.org", "", "text", "PEM"),
        ] {
            let webhook = Webhook {
                url: url.into(),
                token: token.into(),
                authority: authority.into(),
                users: Vec::new(),
            };
            let error = check(&webhook)
                .err()
                .map(|it| it.to_string())
                .unwrap_or_default();
            assert_eq!(error.is_empty(), fault.is_empty(), "{url}: {error}");
            assert!(
                error.contains(fault) && !error.contains("secret"),
                "{url}: {error}"
            );
        }
    }
}
