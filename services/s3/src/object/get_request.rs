//! Parses GetObject and HeadObject requests. A malformed range or date is ignored, as HTTP requires, so the response
//! contains the whole object.

use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES,
    IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use s3s::dto::{Range, Timestamp, TimestampFormat};
use s3s::{Body, S3ErrorCode, S3Request, S3Result, s3_error};

use crate::error::error_with_message;
use crate::http::fields::part_number;
use crate::http::uri::{bucket_and_key, parameters};
use crate::object::conditions::{Conditions, ETags};
use crate::object::names;

/// Query parameters that override response headers.
const HEADER_OVERRIDES: [(&str, HeaderName); 6] = [
    ("response-content-type", CONTENT_TYPE),
    ("response-content-language", CONTENT_LANGUAGE),
    ("response-expires", EXPIRES),
    ("response-cache-control", CACHE_CONTROL),
    ("response-content-disposition", CONTENT_DISPOSITION),
    ("response-content-encoding", CONTENT_ENCODING),
];

/// A GetObject or HeadObject request.
pub(crate) struct GetRequest {
    pub(crate) bucket: String,
    /// The [address](names::address) of the key or the version.
    pub(crate) key: String,
    /// Whether the response lacks the content.
    pub(crate) head: bool,
    /// Whether the operation is GetObjectAttributes.
    pub(crate) is_for_attributes: bool,
    pub(crate) wants_checksum: bool,
    /// The expected bucket owner.
    pub(crate) owner: Option<String>,
    pub(crate) conditions: Conditions,
    range: Option<Range>,
    /// The requested part number. Mutually exclusive with `range`.
    pub(crate) part: Option<u32>,
    /// The ETag or modification date that the object must have for `range` to apply.
    if_range: Option<String>,
    /// Response headers that replace the stored values.
    pub(crate) header_overrides: HeaderMap,
}

/// Joins all values of a header with commas.
pub(crate) fn text(headers: &HeaderMap, name: impl http::header::AsHeaderName) -> Option<String> {
    let lines = headers.get_all(name).iter();
    let lines: Vec<_> = lines
        .map(|line| String::from_utf8_lossy(line.as_bytes()))
        .collect();
    (!lines.is_empty()).then(|| lines.join(", "))
}

fn time(headers: &HeaderMap, name: HeaderName) -> Option<Timestamp> {
    Timestamp::parse(TimestampFormat::HttpDate, &text(headers, name)?).ok()
}

fn tags(headers: &HeaderMap, name: HeaderName) -> Option<ETags> {
    text(headers, name).map(|list| ETags::parse(&list))
}

impl GetRequest {
    pub(crate) fn new(request: &S3Request<Body>) -> S3Result<Self> {
        let headers = &request.headers;
        let (bucket, key) = bucket_and_key(request.uri.path())
            .ok_or_else(|| s3_error!(InvalidURI, "the request path has no key"))?;
        let query = parameters(request.uri.query().unwrap_or_default());
        let mut versions = query.iter().filter(|(name, _)| name == "versionId");
        let key = names::address(&key, versions.next().map(|(_, id)| id.as_str()))?;
        if versions.next().is_some() {
            return Err(s3_error!(
                InvalidArgument,
                "a request can name only one version"
            ));
        }
        let mut parsed = Self {
            bucket,
            key,
            head: request.method == Method::HEAD,
            is_for_attributes: false,
            wants_checksum: text(headers, "x-amz-checksum-mode")
                .is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED")),
            owner: text(headers, "x-amz-expected-bucket-owner"),
            conditions: Conditions {
                if_match: tags(headers, IF_MATCH),
                if_none_match: tags(headers, IF_NONE_MATCH),
                if_modified_since: time(headers, IF_MODIFIED_SINCE),
                if_unmodified_since: time(headers, IF_UNMODIFIED_SINCE),
            },
            range: text(headers, RANGE).and_then(|range| Range::parse(&range).ok()),
            part: None,
            if_range: text(headers, IF_RANGE),
            header_overrides: HeaderMap::new(),
        };
        for (name, value) in query {
            parsed.parameter(&name, value)?;
        }
        if parsed.part.is_some() && parsed.range.is_some() {
            let message = "Cannot specify both Range header and partNumber query parameter";
            return Err(error_with_message(S3ErrorCode::InvalidRequest, message));
        }
        Ok(parsed)
    }

    fn parameter(&mut self, name: &str, value: String) -> S3Result<()> {
        if name == "attributes" && !self.head {
            (self.head, self.is_for_attributes) = (true, true);
        }
        if name == "partNumber" {
            let number = value.parse().unwrap_or_default();
            self.part = Some(part_number(number)?);
            return Ok(());
        }
        let Some((_, header)) = HEADER_OVERRIDES.iter().find(|(known, _)| *known == name) else {
            return Ok(());
        };
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| {
            let message = format!("{name} is not a valid header value");
            error_with_message(S3ErrorCode::InvalidRequest, message)
        })?;
        self.header_overrides.insert(header, value);
        Ok(())
    }

    /// Returns the requested range, unless `If-Range` matches neither `etag` nor `modified` (an HTTP date).
    pub(crate) fn range(&self, etag: &str, modified: &str) -> Option<&Range> {
        let same = match self.if_range.as_deref() {
            None => true,
            Some(of) => of == format!("\"{etag}\"") || of == modified,
        };
        self.range.as_ref().filter(|_| same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(target: &str, headers: &[(&str, &str)]) -> S3Result<GetRequest> {
        let mut request = http::Request::builder().uri(target);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).unwrap().into_parts();
        GetRequest::new(&S3Request {
            input: Body::empty(),
            method: parts.method,
            uri: parts.uri,
            headers: parts.headers,
            extensions: parts.extensions,
            credentials: None,
            region: None,
            service: None,
            trailing_headers: None,
        })
    }

    #[test]
    fn malformed_ranges_and_dates_are_ignored() {
        for range in ["bytes=5-2", "bytes=0-1,3-4", "items=0-1", "bytes=abc", "5"] {
            let parsed = parse("/b/k", &[("range", range)]).unwrap();
            assert!(parsed.range("e", "d").is_none(), "{range}");
        }
        let good = parse("/b/k", &[("range", "bytes=1-2")]).unwrap();
        assert!(good.range("e", "d").is_some());
        let times = [
            ("if-modified-since", "yesterday"),
            ("if-unmodified-since", ""),
        ];
        let conditions = parse("/b/k", &times).unwrap().conditions;
        assert!(conditions.if_modified_since.is_none());
        assert!(conditions.if_unmodified_since.is_none());
    }

    #[test]
    fn range_is_ignored_when_if_range_does_not_match() {
        let date = "Thu, 01 Jan 2026 00:00:00 GMT";
        let of = |if_range: &str| {
            let headers = [("range", "bytes=1-2"), ("if-range", if_range)];
            let parsed = parse("/b/k", &headers).unwrap();
            parsed.range("abc", date).is_some()
        };
        assert!(of("\"abc\"") && of(date));
        for other in ["\"abd\"", "W/\"abc\"", "Fri, 02 Jan 2026 00:00:00 GMT", "x"] {
            assert!(!of(other), "{other}");
        }
    }

    #[test]
    fn query_sets_header_overrides_and_part_number_and_version() {
        let target = "/b/a%2Fk?response-content-type=a%2Fb&versionId=null";
        let request = parse(target, &[]).unwrap();
        assert_eq!(request.key, "a/k\0null");
        assert_eq!(request.header_overrides.get(CONTENT_TYPE).unwrap(), "a/b");
        assert_eq!(parse("/b/k?partNumber=7", &[]).unwrap().part, Some(7));
        let range = [("range", "bytes=0-1")];
        assert!(parse("/b/k?partNumber=7", &range).is_err());
        for bad in [
            "/b/k?versionId=1",
            "/b/k%00null",
            "/b/k?partNumber=0",
            "/b/k?partNumber=x",
            "/b/k?response-expires=a%0D%0Ab",
        ] {
            assert!(parse(bad, &[]).is_err(), "{bad}");
        }
    }
}
