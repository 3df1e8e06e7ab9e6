//! Checks a request's URI and headers before its signature is verified and its body is read.
//!
//! `s3s` verifies the first signature that it finds, and does not demand a signed `Host`. This module allows at most one
//! signature ([`crate::auth::signature`]), which must cover the `x-amz-*` headers.

use http::request::Parts;
use s3s::{S3ErrorCode, S3Result, s3_error};

use crate::auth::signature;
use crate::error::error_with_message;
use crate::server::unsupported_headers;

/// Maximum total size of all headers, in bytes.
const MAX_HEADERS: usize = 16 << 10;
/// Maximum URI length in bytes: enough for a fully escaped 1024-byte key plus presigned URL parameters.
const MAX_TARGET: usize = 16 << 10;

/// Rejects a request that cannot be served even if its signature is valid. Returns the kind of that signature.
pub(crate) fn inspect(request: &Parts) -> S3Result<signature::Signed> {
    check_size(request)?;
    let signed = signature::find(request)?;
    let mut names = request.headers.keys().map(|name| name.as_str());
    if let Some(name) = names.find(|name| !signed.covers(name)) {
        let message =
            format!("There were headers present in the request which were not signed: {name}");
        return Err(error_with_message(S3ErrorCode::AccessDenied, message));
    }
    if !signed.has_host() {
        return Err(s3_error!(AccessDenied, "The Host header has to be signed"));
    }
    unsupported_headers::check(request)?;
    Ok(signed)
}

fn check_size(request: &Parts) -> S3Result<()> {
    let headers: usize = request
        .headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    if headers > MAX_HEADERS {
        let message = format!("The headers have {headers} bytes; the limit is {MAX_HEADERS}");
        return Err(error_with_message(
            S3ErrorCode::RequestHeaderSectionTooLarge,
            message,
        ));
    }
    let target = request
        .uri
        .path_and_query()
        .map_or(0, |target| target.as_str().len());
    if target > MAX_TARGET {
        let message = format!("The URI has {target} bytes; the limit is {MAX_TARGET}");
        return Err(error_with_message(S3ErrorCode::InvalidURI, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "AWS4-HMAC-SHA256 Credential=bilbo/20260101/us-east-1/s3/aws4_request, \
                          SignedHeaders=host;x-amz-date, Signature=00";

    fn request(target: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = http::Request::builder().uri(target).header("host", "h");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    fn refused(target: &str, headers: &[(&str, &str)]) -> Option<String> {
        let refused = inspect(&request(target, headers)).err();
        refused.map(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn only_one_supported_signature_is_accepted() {
        assert_eq!(refused("/b/k", &[("authorization", HEADER)]), None);
        let denied = Some("AccessDenied".to_owned());
        assert_eq!(refused("/b/k", &[]), None);
        assert_eq!(
            refused("/b/k", &[("authorization", "AWS bilbo:abc")]),
            denied
        );
        assert_eq!(
            refused(
                "/b/k?%53ignature=x&AWSAccessKeyId=b&Expires=9999999999",
                &[]
            ),
            denied
        );
        let both = "/b/k?X-Amz-Signature=0";
        let twice = [("authorization", HEADER), ("authorization", HEADER)];
        let invalid = Some("InvalidArgument".to_owned());
        assert_eq!(refused(both, &[("authorization", HEADER)]), invalid);
        assert_eq!(refused("/b/k", &twice), invalid);
        let sts = HEADER.replace("/s3/", "/sts/");
        let malformed = Some("AuthorizationHeaderMalformed".to_owned());
        assert_eq!(
            refused("/b/k", &[("authorization", sts.as_str())]),
            malformed
        );
        let no_access_id = HEADER.replace("bilbo", "");
        assert_eq!(
            refused("/b/k", &[("authorization", no_access_id.as_str())]),
            malformed
        );
    }

    #[test]
    fn unsigned_amz_headers_are_rejected() {
        let with = |name, value| refused("/b/k", &[("authorization", HEADER), (name, value)]);
        assert_eq!(with("x-amz-date", "20260101T000000Z"), None);
        assert_eq!(with("range", "bytes=0-1"), None);
        for name in ["x-amz-copy-source", "x-amz-meta-a", "x-amz-content-sha256"] {
            assert_eq!(with(name, "x"), Some("AccessDenied".to_owned()), "{name}");
        }
    }

    #[test]
    fn a_presigned_url_is_valid_for_at_most_a_week() {
        let url = |expires: &str| {
            format!(
                "/b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=b%2F20260101%2Fr%2Fs3%2Faws4_request\
                 &X-Amz-Date=20260101T000000Z&X-Amz-Expires={expires}&X-Amz-SignedHeaders=host&X-Amz-Signature=0"
            )
        };
        assert_eq!(refused(&url("604800"), &[]), None);
        assert_eq!(
            refused(&url("60"), &[("x-amz-content-sha256", "UNSIGNED-PAYLOAD")]),
            None
        );
        let copy = refused(&url("60"), &[("x-amz-copy-source", "/b/secret")]);
        assert_eq!(copy, Some("AccessDenied".to_owned()));
        for bad in ["604801", "-1", ""] {
            let wrong = Some("AuthorizationQueryParametersError".to_owned());
            assert_eq!(refused(&url(bad), &[]), wrong, "{bad}");
        }
    }

    #[test]
    fn unsupported_features_are_rejected() {
        let signed = HEADER.replace("x-amz-date", "x-amz-date;x-amz-write-offset-bytes");
        let append = [
            ("authorization", signed.as_str()),
            ("x-amz-write-offset-bytes", "1"),
        ];
        let missing = Some("NotImplemented".to_owned());
        assert_eq!(refused("/b/k", &append), missing);
        let target = "/b/k?X-Amz-Website-Redirect-Location=a";
        assert_eq!(refused(target, &[("authorization", HEADER)]), missing);
    }

    #[test]
    fn large_headers_are_refused() {
        let long = "x".repeat(MAX_HEADERS);
        let large = refused("/b/k", &[("authorization", HEADER), ("a", &long)]);
        assert_eq!(large, Some("RequestHeaderSectionTooLarge".to_owned()));
    }
}
