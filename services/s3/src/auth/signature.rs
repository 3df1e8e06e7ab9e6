//! Finds the signature of a request and checks its form; `s3s` verifies it.
//!
//! AWS Signature Versions 4 and 2 are accepted in the Authorization header and in presigned URLs. Version 2, boto3's
//! default for presigned URLs, leaves most parameters unsigned. So it cannot presign the URL of a bucket, or select a newer
//! subresource.

use std::time::{SystemTime, UNIX_EPOCH};

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use time::format_description::well_known::Rfc2822;
use time::{OffsetDateTime, UtcOffset};

use crate::error::{MAX_SKEW, error_with_message};
use crate::http::uri::{bucket_and_key, is_sts, parameters};

/// Maximum lifetime of a presigned URL, in seconds.
const MAX_EXPIRES: u64 = 7 * 24 * 3600;
/// The algorithm of Version 4.
pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The query parameters of a Version 4 signature.
const V4: [&str; 6] = [
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-signedheaders",
    "x-amz-signature",
];
/// The query parameters of a Version 2 signature.
const V2: [&str; 3] = ["AWSAccessKeyId", "Signature", "Expires"];
/// Headers outside `x-amz-*` that Version 2 signs and that boto3 puts in the query.
const V2_HEADERS: [&str; 2] = ["content-type", "content-md5"];
/// The subresources that Version 2 does not sign.
const NOT_IN_V2: [&str; 8] = [
    "attributes",
    "encryption",
    "intelligent-tiering",
    "legal-hold",
    "ownershipControls",
    "policyStatus",
    "publicAccessBlock",
    "retention",
];
/// The default payload hash of presigned URLs.
pub(super) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";
/// The end of a credential scope.
pub(crate) const SCOPE_END: &str = "/s3/aws4_request";
const STS_SCOPE_END: &str = "/sts/aws4_request";
/// Checksums of empty content.
const EMPTY_CHECKSUMS: [(&str, &str); 5] = [
    ("x-amz-checksum-crc32", "AAAAAA=="),
    ("x-amz-checksum-crc32c", "AAAAAA=="),
    ("x-amz-checksum-crc64nvme", "AAAAAAAAAAA="),
    ("x-amz-checksum-sha1", "2jmj7l5rSw0yVb/vlWAYkK/YBwk="),
    (
        "x-amz-checksum-sha256",
        "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=",
    ),
];

/// The version of a presigned URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presigned {
    V2,
    V4,
}

/// The headers that a signature covers.
pub(crate) enum Signed {
    /// Version 4: the listed headers, in lower case. A presigned URL may be used by a third party.
    Named { names: Vec<String>, presigned: bool },
    /// Version 2: all `x-amz-*` headers.
    AllAmz,
    /// There is no signature.
    Anonymous,
}

impl Signed {
    /// Whether the header is signed or exempt from signing.
    pub(crate) fn covers(&self, header: &str) -> bool {
        let Self::Named { names, presigned } = self else {
            return true;
        };
        let exempt = match header {
            // With a presigned URL, this header can only make the request fail.
            "x-amz-content-sha256" => *presigned,
            "x-amz-user-agent" => true,
            _ => !header.starts_with("x-amz-"),
        };
        exempt || is_among(header, names)
    }

    /// Whether the signature covers the `Host` header, where that is required.
    pub(crate) fn has_host(&self) -> bool {
        match self {
            Self::Named { names, .. } => is_among("host", names),
            // Version 2 never signs the host.
            Self::AllAmz | Self::Anonymous => true,
        }
    }
}

fn is_among(header: &str, names: &[String]) -> bool {
    names.iter().any(|name| name == header)
}

/// Returns the signature version if the query is that of a presigned URL.
pub(crate) fn presigned(query: &[(String, String)]) -> Option<Presigned> {
    let any = |wanted: &dyn Fn(&str) -> bool| query.iter().any(|(name, _)| wanted(name));
    if any(&|name| name.eq_ignore_ascii_case("x-amz-signature")) {
        return Some(Presigned::V4);
    }
    any(&|name| V2.contains(&name) && name != "Expires").then_some(Presigned::V2)
}

/// Whether a parameter of a presigned URL is part of the signature or carries a header.
pub(crate) fn is_presigned_parameter(name: &str, version: Presigned) -> bool {
    let lower = name.to_ascii_lowercase();
    let of_v2 = || V2.contains(&name) || V2_HEADERS.contains(&lower.as_str());
    lower.starts_with("x-amz-") || (version == Presigned::V2 && of_v2())
}

/// Returns the signing time that the request claims.
pub(crate) fn date<T>(request: &http::Request<T>) -> Option<String> {
    if let Some(date) = request.headers().get("x-amz-date") {
        return date.to_str().ok().map(str::to_owned);
    }
    let query = parameters(request.uri().query()?);
    let date = query.into_iter().find(|(name, _)| name == "X-Amz-Date");
    date.map(|(_, value)| value)
}

/// Returns the signed headers. Fails if the request has a malformed signature, or several.
pub(crate) fn find(request: &Parts) -> S3Result<Signed> {
    let query = parameters(request.uri.query().unwrap_or_default());
    let presigned = presigned(&query);
    let mut headers = request.headers.get_all(header::AUTHORIZATION).iter();
    match (headers.next(), headers.next(), presigned) {
        (None, _, None) => Ok(Signed::Anonymous),
        (Some(_), Some(_), _) | (Some(_), None, Some(_)) => Err(s3_error!(
            InvalidArgument,
            "Only one auth mechanism is allowed: an Authorization header or query parameters"
        )),
        (Some(header), None, None) if header.as_bytes().starts_with(b"AWS ") => {
            parse_v2_header(request, &query)
        }
        (Some(header), None, None) => {
            let is_sts = is_sts(&request.method, &request.uri);
            parse_header(
                header.to_str().unwrap_or_default(),
                if is_sts { STS_SCOPE_END } else { SCOPE_END },
            )
        }
        (None, _, Some(Presigned::V4)) => parse_v4_query(&query),
        (None, _, Some(Presigned::V2)) => parse_v2_query(request.uri.path(), &query),
    }
}

fn unsupported_algorithm() -> S3Error {
    let message =
        format!("The authorization mechanism you have provided is not supported: use {ALGORITHM}");
    error_with_message(S3ErrorCode::AccessDenied, message)
}

fn parse_header(header: &str, scope_end: &str) -> S3Result<Signed> {
    let Some(fields) = header.strip_prefix(ALGORITHM) else {
        return Err(unsupported_algorithm());
    };
    let malformed = |reason: &str| {
        let message = format!("The authorization header you provided is invalid: {reason}");
        error_with_message(S3ErrorCode::AuthorizationHeaderMalformed, message)
    };
    let field = |name: &str| {
        let mut found = fields
            .split(',')
            .filter_map(|f| f.trim().strip_prefix(name)?.strip_prefix('='));
        found.next().filter(|_| found.next().is_none())
    };
    let credential = field("Credential").ok_or_else(|| malformed("no Credential"))?;
    check_scope(credential, scope_end).map_err(|_| malformed("the Credential"))?;
    let signed = field("SignedHeaders").ok_or_else(|| malformed("no SignedHeaders"))?;
    Ok(Signed::Named {
        names: signed.split(';').map(str::to_owned).collect(),
        presigned: false,
    })
}

fn parse_v4_query(query: &[(String, String)]) -> S3Result<Signed> {
    let one = |name: &str| {
        let mut found = query.iter().filter(|(key, _)| key == name);
        found.next().map(|(_, value)| value.as_str())
    };
    let malformed = |reason: &str| {
        let message = format!("The parameters of the signature are not valid: {reason}");
        error_with_message(S3ErrorCode::AuthorizationQueryParametersError, message)
    };
    if query.iter().any(|(name, _)| V2.contains(&name.as_str())) {
        return Err(malformed("they mix Signature Versions 2 and 4"));
    }
    if one("X-Amz-Algorithm") != Some(ALGORITHM) {
        return Err(malformed("X-Amz-Algorithm must be AWS4-HMAC-SHA256"));
    }
    let expires = one("X-Amz-Expires").and_then(|text| text.parse::<u64>().ok());
    if expires == Some(0) {
        return Err(s3_error!(AccessDenied, "Request has expired"));
    }
    if !expires.is_some_and(|expires| (1..=MAX_EXPIRES).contains(&expires)) {
        return Err(malformed(
            "X-Amz-Expires must be between 1 and 604800 seconds",
        ));
    }
    check_scope(one("X-Amz-Credential").unwrap_or_default(), SCOPE_END)
        .map_err(|_| malformed("X-Amz-Credential"))?;
    let signed = one("X-Amz-SignedHeaders").ok_or_else(|| malformed("no X-Amz-SignedHeaders"))?;
    Ok(Signed::Named {
        names: signed.split(';').map(str::to_owned).collect(),
        presigned: true,
    })
}

fn v2_refusal(reason: &str) -> S3Error {
    let message = format!("Access Denied: {reason}; sign with Signature Version 4 (s3v4)");
    error_with_message(S3ErrorCode::AccessDenied, message)
}

/// Version 2 signs neither repeated parameters nor those added to S3 later, so anyone could append them.
fn check_v2_parameters(query: &[(String, String)]) -> S3Result<()> {
    let mut names: Vec<&str> = query.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    if names.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(v2_refusal("duplicate query parameter"));
    }
    match names.into_iter().find(|name| NOT_IN_V2.contains(name)) {
        Some(name) => Err(v2_refusal(&format!(
            "Signature Version 2 does not cover ?{name}"
        ))),
        None => Ok(()),
    }
}

fn http_time(value: &HeaderValue) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(value.to_str().ok()?, &Rfc2822).ok()
}

/// Also checks the age of the request.
fn parse_v2_header(request: &Parts, query: &[(String, String)]) -> S3Result<Signed> {
    check_v2_parameters(query)?;
    if is_sts(&request.method, &request.uri) {
        return Err(v2_refusal(
            "Signature Version 2 does not cover the body of AssumeRole",
        ));
    }
    let headers = &request.headers;
    // `s3s` leaves a repeated header out of the signature.
    let is_repeated = |name: &&str| headers.get_all(*name).iter().count() > 1;
    if V2_HEADERS
        .iter()
        .chain(&["date", "x-amz-date"])
        .any(is_repeated)
    {
        return Err(v2_refusal("duplicate header"));
    }
    let date = headers.get("x-amz-date").or(headers.get(header::DATE));
    let Some(date) = date
        .and_then(http_time)
        .filter(|it| it.unix_timestamp() >= 0)
    else {
        return Err(s3_error!(
            AccessDenied,
            "The request needs a valid Date or x-amz-date header"
        ));
    };
    match (OffsetDateTime::now_utc() - date)
        .whole_seconds()
        .unsigned_abs()
        <= MAX_SKEW
    {
        true => Ok(Signed::AllAmz),
        false => Err(s3_error!(
            RequestTimeTooSkewed,
            "request time is too far from server time"
        )),
    }
}

/// Converts a date of RFC 2822 to the format of Version 4.
pub(super) fn amz_date(date: &HeaderValue) -> Option<HeaderValue> {
    let format = time::macros::format_description!("[year][month][day]T[hour][minute][second]Z");
    let time = http_time(date)?.checked_to_offset(UtcOffset::UTC)?;
    HeaderValue::try_from(time.format(format).ok()?).ok()
}

/// Derives a missing `x-amz-date` of Version 4 from `Date`, because `s3s` reads only the former.
pub(crate) fn copy_date(headers: &mut HeaderMap) {
    let is_v4 = headers
        .get(header::AUTHORIZATION)
        .is_some_and(|it| it.as_bytes().starts_with(ALGORITHM.as_bytes()));
    let Some(date) = headers.get(header::DATE).filter(|_| is_v4).cloned() else {
        return;
    };
    headers
        .entry("x-amz-date")
        .or_insert(amz_date(&date).unwrap_or(date));
}

fn parse_v2_query(path: &str, query: &[(String, String)]) -> S3Result<Signed> {
    if bucket_and_key(path).is_none() {
        return Err(v2_refusal(
            "Signature Version 2 presigns keys only, not buckets",
        ));
    }
    check_v2_parameters(query)?;
    let expires = query.iter().find(|(name, _)| name == "Expires");
    let expires = expires.and_then(|(_, value)| value.parse::<u64>().ok());
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let latest = now.map_or(0, |now| now.as_secs()) + MAX_EXPIRES + MAX_SKEW;
    match expires {
        Some(expires) if expires <= latest => Ok(Signed::AllAmz),
        _ => Err(v2_refusal("a presigned URL is valid for a week at most")),
    }
}

/// `<access id>/<day>/<region>/s3/aws4_request`
fn check_scope(credential: &str, scope_end: &str) -> Result<(), ()> {
    let id = credential.strip_suffix(scope_end).ok_or(())?;
    let id = id.rsplitn(3, '/').nth(2).unwrap_or_default();
    match id.is_empty() {
        true => Err(()),
        false => Ok(()),
    }
}

/// Copies the headers carried in a presigned URL's query into the request headers, and returns their names.
///
/// Skips a checksum of empty content: the JavaScript SDK signs one when the content is not yet known.
pub(crate) fn copy_query_headers(request: &mut Parts) -> S3Result<Vec<String>> {
    let query = parameters(request.uri.query().unwrap_or_default());
    let mut copied = Vec::new();
    let Some(version) = presigned(&query) else {
        return Ok(copied);
    };
    for (name, value) in query {
        let lower = name.to_ascii_lowercase();
        let of_signature = V4.contains(&lower.as_str()) || V2.contains(&name.as_str());
        let default = lower == "x-amz-content-sha256" && value == UNSIGNED;
        let empty = EMPTY_CHECKSUMS.contains(&(lower.as_str(), value.as_str()));
        if !is_presigned_parameter(&name, version) || of_signature || default || empty {
            continue;
        }
        let invalid = || {
            error_with_message(
                S3ErrorCode::InvalidArgument,
                format!("{lower} is not a valid header"),
            )
        };
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
        let header = HeaderName::try_from(&lower).map_err(|_| invalid())?;
        match version {
            Presigned::V4 => drop(request.headers.append(header, value)),
            // Version 2 signs these as headers, so the client may also have sent them. Avoid a duplicate.
            Presigned::V2 => drop(request.headers.entry(header).or_insert(value)),
        }
        copied.push(lower);
    }
    Ok(copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(target: &str) -> Parts {
        let request = http::Request::builder().uri(target).header("host", "h");
        request.body(()).unwrap().into_parts().0
    }

    fn refused(target: &str) -> Option<String> {
        let refused = find(&request(target)).err();
        refused.map(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn version_2_is_accepted_in_presigned_urls_of_keys() {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let of = |path: &str, seconds: u64, more: &str| {
            let expires = now.as_secs() + seconds;
            refused(&format!(
                "{path}?AWSAccessKeyId=b&Signature=x&Expires={expires}{more}"
            ))
        };
        assert_eq!(of("/b/k", 60, "&response-content-type=a"), None);
        let denied = Some("AccessDenied".to_owned());
        assert_eq!(of("/b", 60, ""), denied);
        assert_eq!(of("/b/k", MAX_EXPIRES + 2 * MAX_SKEW, ""), denied);
        assert_eq!(of("/b/k", 60, "&tagging&tagging"), denied);
        assert_eq!(of("/b/k", 60, "&Expires=1"), denied);
        assert_eq!(refused("/b/k?AWSAccessKeyId=b&Signature=x"), denied);
        let both = of("/b/k", 60, "&X-Amz-Signature=0");
        assert_eq!(both.as_deref(), Some("AuthorizationQueryParametersError"));
    }

    #[test]
    fn presigned_query_parameters_become_headers() {
        let target = "/b/k?X-Amz-Signature=0&X-Amz-Date=d&x-amz-meta-a=b%20c&X-Amz-Tagging=t%3D1\
                      &X-Amz-Content-Sha256=UNSIGNED-PAYLOAD&response-expires=x&content-type=x";
        let mut url = request(target);
        copy_query_headers(&mut url).unwrap();
        let text = |name| url.headers.get(name).map(|value| value.to_str().unwrap());
        assert_eq!(text("x-amz-meta-a"), Some("b c"));
        assert_eq!(text("x-amz-tagging"), Some("t=1"));
        assert_eq!(url.headers.len(), 3, "{:?}", url.headers);
        let mut plain = request("/b/k?x-amz-meta-a=b");
        copy_query_headers(&mut plain).unwrap();
        assert_eq!(plain.headers.len(), 1);
        let mut old = request(
            "/b/k?AWSAccessKeyId=b&Signature=x&Expires=1&content-type=a%2Fb&x-amz-meta-a=b",
        );
        old.headers.insert("x-amz-meta-a", "b".parse().unwrap());
        copy_query_headers(&mut old).unwrap();
        assert_eq!(old.headers.get("content-type").unwrap(), "a/b");
        assert_eq!(old.headers.len(), 3, "{:?}", old.headers);
    }

    #[test]
    fn a_checksum_of_empty_content_in_a_presigned_url_is_ignored() {
        let checksum = |parameter: &str| {
            let mut url = request(&format!("/b/k?X-Amz-Signature=0&{parameter}"));
            copy_query_headers(&mut url).unwrap();
            url.headers.len() > 1
        };
        assert!(!checksum("x-amz-checksum-crc32=AAAAAA%3D%3D"));
        assert!(checksum("x-amz-checksum-crc32=NhCmhg%3D%3D"));
    }
}
