//! Cross-origin resource sharing: the rules of a bucket, and the headers by which browsers enforce them.
//!
//! The rules give no rights. They only decide which web pages may send requests and read the responses.

mod configuration;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use ozone_client::wire::om::Status;
use ozone_client::wire::settings::{Cors, CorsRule};
use s3s::{Body, S3Result};

use crate::error::{custom, to_s3_error};
use crate::gateway::Gateway;
use crate::http::uri::bucket_of;
use crate::object::get_request::text;

/// Maximum number of announced headers. Each is compared with all patterns of the bucket.
const MAX_HEADERS: usize = 100;

/// The request that a web page sends or announces.
struct CrossOrigin {
    origin: String,
    method: String,
    /// In lower case.
    headers: Vec<String>,
}

impl CrossOrigin {
    fn of(request: &Parts) -> Option<Self> {
        let origin = text(&request.headers, ORIGIN)?;
        let method = text(&request.headers, ACCESS_CONTROL_REQUEST_METHOD);
        let headers = text(&request.headers, ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or_default();
        let headers = headers
            .split(',')
            .map(|name| name.trim().to_ascii_lowercase());
        Some(Self {
            origin,
            method: method.unwrap_or_else(|| request.method.to_string()),
            headers: headers.filter(|name| !name.is_empty()).collect(),
        })
    }

    /// Returns the response headers if `rule` allows the request.
    fn grant(&self, rule: &CorsRule) -> Option<HeaderMap> {
        if self.headers.len() > MAX_HEADERS {
            return None;
        }
        let pattern = rule.origins.iter().find(|it| matches(it, &self.origin))?;
        let allowed: Vec<_> = rule
            .headers
            .iter()
            .map(|it| it.to_ascii_lowercase())
            .collect();
        let is_allowed = |name: &String| allowed.iter().any(|it| matches(it, name));
        if !rule.methods.contains(&self.method) || !self.headers.iter().all(is_allowed) {
            return None;
        }
        let (origin, credentials) = match pattern.as_str() {
            "*" => ("*", ""),
            _ => (self.origin.as_str(), "true"),
        };
        let max_age = rule.max_age_seconds.map(|seconds| seconds.to_string());
        let headers = [
            (ACCESS_CONTROL_ALLOW_ORIGIN, origin.to_owned()),
            (ACCESS_CONTROL_ALLOW_CREDENTIALS, credentials.to_owned()),
            (ACCESS_CONTROL_ALLOW_METHODS, rule.methods.join(", ")),
            (ACCESS_CONTROL_ALLOW_HEADERS, self.headers.join(", ")),
            (
                ACCESS_CONTROL_EXPOSE_HEADERS,
                rule.exposed_headers.join(", "),
            ),
            (ACCESS_CONTROL_MAX_AGE, max_age.unwrap_or_default()),
        ];
        let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
        headers
            .map(|(name, value)| Some((name, HeaderValue::from_bytes(value.as_bytes()).ok()?)))
            .collect()
    }
}

/// Matches a pattern with at most one `*`.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => text
            .strip_prefix(start)
            .is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    }
}

impl Gateway {
    /// Returns the CORS headers for the response to `request`. Only a request with an `Origin` costs an OM request.
    pub(crate) async fn cors_headers(&self, request: &Parts) -> S3Result<HeaderMap> {
        let Some(cross) = CrossOrigin::of(request) else {
            return Ok(HeaderMap::new());
        };
        let (objects, bucket) = (
            self.users.gateway_client().objects(),
            bucket_of(request.uri.path()),
        );
        let rules = match objects.bucket_setting::<Cors>(&self.volume, &bucket).await {
            Err(error)
                if error.is_not_found() || error.om_status() == Some(Status::InvalidBucketName) =>
            {
                Vec::new()
            }
            found => found.map_err(to_s3_error)?.unwrap_or_default().rules,
        };
        let mut headers = rules
            .iter()
            .find_map(|rule| cross.grant(rule))
            .unwrap_or_default();
        let inputs = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";
        headers.insert(VARY, HeaderValue::from_static(inputs));
        Ok(headers)
    }
}

/// Answers an OPTIONS request, which browsers do not sign. The caller adds `granted`, the request's CORS headers.
pub(crate) fn answer_options(request: &Parts, granted: &HeaderMap) -> S3Result<Response<Body>> {
    if !request.headers.contains_key(ORIGIN)
        || !request.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
    {
        let message = "OPTIONS needs the headers Origin and Access-Control-Request-Method";
        return Err(custom(
            "BadRequest",
            StatusCode::BAD_REQUEST,
            message.to_owned(),
        ));
    }
    if !granted.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
        let message = "No CORS rule of the bucket allows this origin, method and headers: add one with PutBucketCors";
        return Err(custom(
            "AccessForbidden",
            StatusCode::FORBIDDEN,
            message.to_owned(),
        ));
    }
    Ok(Response::new(Body::empty()))
}
