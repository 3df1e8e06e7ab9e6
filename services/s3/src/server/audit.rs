//! The gateway's lines in the audit log. Unlike the OM's, they have the client's address and the requests that were
//! refused for their signature.

use std::net::IpAddr;

use http::Response;
use http::request::Parts;
use ozone_telemetry::audit::{AuditLog, Event, Pending, shortened};
use serde_json::json;

use crate::http::uri::{parameters, unescape};
use crate::sts::web_identity::Reason;

/// The audit log, and the address of one connection.
#[derive(Clone)]
pub(crate) struct Audit {
    pub(crate) log: AuditLog,
    pub(crate) ip: IpAddr,
}

/// Returns the access id that a request claims to be signed with.
fn access_id(authorization: &str, query: &[(String, String)]) -> Option<String> {
    let value = |name| {
        query
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    };
    let in_header = authorization
        .split_once("Credential=")
        .and_then(|(_, rest)| rest.split(',').next());
    // The scope has four parts after the id.
    let v4 = in_header
        .or(value("X-Amz-Credential"))
        .and_then(|credential| credential.rsplitn(5, '/').last());
    let v2 = authorization
        .strip_prefix("AWS ")
        .and_then(|rest| rest.split(':').next());
    v4.or(v2).or(value("AWSAccessKeyId")).map(shortened)
}

impl Audit {
    /// Must run within the request, whose id the OM's lines repeat. Logs only the names of parameters: a value may be the
    /// signature of a presigned URL.
    pub(crate) fn begin(self, request: &Parts) -> Pending {
        let query = parameters(request.uri.query().unwrap_or_default());
        let header = request.headers.get(http::header::AUTHORIZATION);
        let authorization = header
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        let names: Vec<_> = query.iter().map(|(name, _)| name.as_str()).collect();
        self.log.begin(Event {
            user: access_id(authorization, &query).unwrap_or_default(),
            ip: Some(self.ip),
            op: shortened(request.method.as_str()).replace('|', "_"),
            params: json!({
                "path": shortened(&unescape(request.uri.path())),
                "parameters": shortened(&names.join("&")),
                "requestId": ozone_telemetry::request::current_id(),
            }),
            failure: None,
        })
    }
}

pub(crate) fn finish<B>(line: Option<Pending>, response: &Response<B>) {
    if let Some(line) = line {
        let status = response.status();
        let failure = || match response.extensions().get() {
            Some(Reason(reason)) => format!("{status}: {}", shortened(reason)),
            None => status.to_string(),
        };
        line.finish((status.is_client_error() || status.is_server_error()).then(failure));
    }
}
