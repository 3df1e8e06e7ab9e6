//! An authenticated request, as its handler gets it.

use std::sync::Arc;

use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, StatusCode, header};
use ozone_client::Ofs;
use ozone_client::ofs::OfsPath;
use ozone_gateway::{Memory, RequestBody, Ticket};
use ozone_http::HealthCheck;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};

use crate::auth::{Authenticator, Proof};
use crate::error::{Exception, Result};
use crate::query::{Query, invalid};
use crate::reply::{self, Reply};

/// The state that all requests share.
pub(crate) struct Gateway {
    pub(crate) authenticator: Authenticator,
    pub(crate) memory: Memory,
    pub(crate) health: HealthCheck,
    pub(crate) has_tls: bool,
    pub(crate) is_read_only: bool,
    pub(crate) shared_tmp: bool,
    /// The reply to GETSERVERDEFAULTS.
    pub(crate) defaults: Value,
}

pub(crate) struct Call {
    pub(crate) gateway: Arc<Gateway>,
    /// Has the caller's rights.
    pub(crate) ofs: Ofs,
    pub(crate) proof: Proof,
    pub(crate) path: OfsPath,
    pub(crate) query: Query,
    pub(crate) head: Parts,
    pub(crate) body: RequestBody,
    pub(crate) ticket: Ticket,
}

impl Call {
    pub(crate) fn user(&self) -> &str {
        &self.ofs.client().caller().user
    }

    /// Returns the memory of the caller.
    pub(crate) fn memory(&self) -> Memory {
        self.gateway.memory.of(self.user())
    }

    /// Parses a path in the parameter `name`.
    pub(crate) fn absolute(&self, name: &str, text: &str) -> Result<OfsPath> {
        if !text.starts_with('/') {
            return Err(invalid(name, "an absolute path"));
        }
        Ok(self.ofs.path(text)?)
    }

    /// Returns the gateway's address as the client knows it.
    pub(crate) fn authority(&self) -> Result<Authority> {
        let host = self.head.headers.get(header::HOST);
        let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
        authority
            .ok_or_else(|| Exception::IllegalArgument.with("The request needs a valid Host header"))
    }

    /// Whether the client speaks TLS to the gateway, or to a proxy in front of it.
    pub(crate) fn is_https(&self) -> bool {
        self.gateway.has_tls
            || self
                .head
                .headers
                .get("x-forwarded-proto")
                .is_some_and(|scheme| scheme == "https")
    }

    /// Whether this is the second step of a transfer.
    pub(crate) fn has_data(&self) -> Result<bool> {
        self.query.flag("data", false)
    }

    /// Answers the first step of a transfer with the address of the second.
    pub(crate) fn redirect(mut self) -> Result<Reply> {
        let status = if self.query.flag("noredirect", false)? {
            StatusCode::OK
        } else {
            StatusCode::TEMPORARY_REDIRECT
        };
        self.query.set("noredirect", None);
        self.query.set("data", Some("true".to_owned()));
        self.location(status, &format!("?{}", self.query.encode()))
    }

    /// Answers with the URL of the path, followed by `query`.
    pub(crate) fn location(&self, status: StatusCode, query: &str) -> Result<Reply> {
        let scheme = if self.is_https() { "https" } else { "http" };
        // Hadoop's client sends a path in raw UTF-8, but reads headers as Latin-1.
        let path = utf8_percent_encode(self.head.uri.path(), CONTROLS);
        let url = format!("{scheme}://{}{path}{query}", self.authority()?);
        let mut reply = reply::document(&json!({ "Location": url }));
        let url =
            HeaderValue::try_from(url).map_err(|error| Exception::IllegalArgument.with(error))?;
        reply.headers_mut().insert(header::LOCATION, url);
        *reply.status_mut() = status;
        Ok(reply)
    }
}
