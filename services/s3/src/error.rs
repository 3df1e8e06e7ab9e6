//! Maps cluster errors to S3 errors, and completes XML error responses.

use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use ozone_admission::Busy;
use ozone_client::ClientError;
use ozone_client::native_acl::{ACL_IN_USE, ACLS_DISABLED};
use ozone_client::wire::om::Status;
use ozone_client::wire::version::{MARKER_IN_REFUSAL, VersionId};
use s3s::header::{X_AMZ_DELETE_MARKER, X_AMZ_VERSION_ID};
use s3s::{Body, S3Error, S3ErrorCode};

/// Maximum clock skew between client and server, in seconds.
pub(crate) const MAX_SKEW: u64 = 15 * 60;

/// Whether XML 1.0 allows the character. Keys may contain characters that it forbids.
pub(crate) fn is_xml_char(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// Builds an error, replacing any characters in `message` that XML forbids.
pub(crate) fn error_with_message(code: S3ErrorCode, message: impl Into<String>) -> S3Error {
    let message = message.into();
    S3Error::with_message(code, message.replace(|c| !is_xml_char(c), "\u{fffd}"))
}

/// Builds the error of a request that the gateway has not admitted.
pub(crate) fn slow_down(error: Busy) -> S3Error {
    S3Error::with_message(S3ErrorCode::SlowDown, error.to_string())
}

/// Builds an error with a code that `s3s` does not define.
pub(crate) fn custom(code: &'static str, status: StatusCode, message: String) -> S3Error {
    let mut error = error_with_message(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status);
    error
}

/// An internal header that carries further elements from a handler to [`add_error_details`]. `s3s` itself writes only
/// the code and the message.
const ELEMENTS_HEADER: HeaderName = HeaderName::from_static("x-ozone-error-element");

/// An internal header that marks a write with an unknown outcome. The server must not send such a response.
const OUTCOME_UNKNOWN_HEADER: HeaderName = HeaderName::from_static("x-ozone-outcome-unknown");

/// Whether the outcome of the request is unknown. After a server error, clients retry a write as if it had no effect.
/// After a broken connection they know that it may have been applied.
pub(crate) fn is_outcome_unknown(response: &Response<Body>) -> bool {
    response.headers().contains_key(OUTCOME_UNKNOWN_HEADER)
}

/// Builds a 412 error. `condition` is the name of the failed header.
pub(crate) fn precondition_failed(condition: &str) -> S3Error {
    let message = "At least one of the pre-conditions you specified did not hold";
    let mut error = S3Error::with_message(S3ErrorCode::PreconditionFailed, message);
    if let Ok(condition) = HeaderValue::try_from(format!("<Condition>{condition}</Condition>")) {
        error.set_headers(HeaderMap::from_iter([(ELEMENTS_HEADER, condition)]));
    }
    error
}

/// Builds a 416 error. Clients on the AWS Common Runtime recognise an empty object by the size in it.
pub(crate) fn invalid_range(requested: &str, size: u64) -> S3Error {
    let mut error = S3Error::with_message(
        S3ErrorCode::InvalidRange,
        "The requested range is not satisfiable",
    );
    let elements = format!(
        "<RangeRequested>{requested}</RangeRequested><ActualObjectSize>{size}</ActualObjectSize>"
    );
    if let Ok(elements) = HeaderValue::try_from(elements) {
        error.set_headers(HeaderMap::from_iter([(ELEMENTS_HEADER, elements)]));
    }
    error
}

/// The start of the default messages of `s3s` that are passages of Amazon's manual.
const MANUAL_PASSAGE: &str = "<Message>This happens when ";

/// Replacements for those messages, by error code.
const DEFAULT_MESSAGES: [(&str, &str); 2] = [
    (
        "MalformedXML",
        "The XML you provided was not well-formed or did not validate against our published schema",
    ),
    ("MissingRequestBodyError", "Request body is empty"),
];

/// Adds missing elements to an error response: the message, those of the handler, clock skew details and the request id.
/// `date` is the time at which the request was signed.
pub(crate) fn add_error_details(response: &mut Response<Body>, date: Option<&str>) {
    let body = match response.status().is_success() {
        true => return,
        false => response.body().bytes().unwrap_or_default(),
    };
    let mut text = String::from_utf8_lossy(&body).into_owned();
    let carried = response.headers_mut().remove(ELEMENTS_HEADER);
    let carried = carried.as_ref().and_then(|value| value.to_str().ok());
    let mut elements = carried.unwrap_or_default().to_owned();
    if !text.ends_with("</Error>") {
        return;
    }
    // `s3s` drops the type from an error that has headers.
    response.headers_mut().insert(
        http::header::CONTENT_TYPE,
        HeaderValue::from_static("application/xml"),
    );
    let is = |code: &str| text.contains(&format!("<Code>{code}</Code>"));
    let message = DEFAULT_MESSAGES.iter().find(|(code, _)| is(code));
    if is("RequestTimeTooSkewed") {
        elements += &skew(date.unwrap_or_default());
    }
    if let Some((_, message)) = message
        && let Some((before, rest)) = text.split_once(MANUAL_PASSAGE)
        && let Some((_, after)) = rest.split_once("</Message>")
    {
        text = format!("{before}{after}");
        elements.insert_str(0, &format!("<Message>{message}</Message>"));
    }
    if let Some(id) = ozone_telemetry::request::current_id() {
        elements += &format!("<RequestId>{id}</RequestId>");
    }
    if !elements.is_empty() {
        let end = format!("{elements}</Error>");
        *response.body_mut() = Body::from(text.replacen("</Error>", &end, 1));
    }
}

/// Formats the request time and the server time. SDKs compute their clock offset from these and retry.
fn skew(date: &str) -> String {
    let date: String = date.chars().filter(char::is_ascii_alphanumeric).collect();
    let format =
        time::macros::format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    let now = time::OffsetDateTime::now_utc().format(format);
    format!(
        "<RequestTime>{date}</RequestTime><ServerTime>{}</ServerTime>\
         <MaxAllowedSkewMilliseconds>{}</MaxAllowedSkewMilliseconds>",
        now.unwrap_or_default(),
        MAX_SKEW * 1000
    )
}

/// Builds an error whose headers describe the delete marker that the OM's `message` names, if any.
fn with_marker(code: S3ErrorCode, message: String) -> S3Error {
    let named = message.rsplit_once(MARKER_IN_REFUSAL);
    let marker = named.and_then(|(_, id)| id.parse::<VersionId>().ok());
    let mut fields = vec![
        (CONTENT_TYPE, "application/xml".to_owned()),
        (X_AMZ_DELETE_MARKER, marker.is_some().to_string()),
    ];
    fields.extend(marker.map(|id| (X_AMZ_VERSION_ID, id.to_string())));
    if code == S3ErrorCode::MethodNotAllowed {
        fields.push((ALLOW, "DELETE".to_owned()));
    }
    let valid = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?)));
    let mut error = error_with_message(code, message);
    error.set_headers(valid.collect());
    error
}

pub(crate) fn to_s3_error(error: ClientError) -> S3Error {
    use S3ErrorCode as C;
    use Status as S;
    let message = error.to_string();
    if error.is_out_of_space() {
        return custom(
            "InsufficientStorage",
            StatusCode::INSUFFICIENT_STORAGE,
            message,
        );
    }
    let ClientError::Om { status, .. } = &error else {
        tracing::warn!(%error, "request to the cluster failed");
        return match error {
            _ if error.is_transient() => error_with_message(C::ServiceUnavailable, message),
            ClientError::Input { .. } => error_with_message(C::IncompleteBody, message),
            ClientError::Unknown { .. } => {
                let mut error = error_with_message(C::InternalError, message);
                let unknown = HeaderValue::from_static("true");
                error.set_headers(HeaderMap::from_iter([(OUTCOME_UNKNOWN_HEADER, unknown)]));
                error
            }
            _ => error_with_message(C::InternalError, message),
        };
    };
    let code = match status {
        S::VolumeNotFound | S::BucketNotFound => C::NoSuchBucket,
        S::KeyNotFound => return with_marker(C::NoSuchKey, message),
        S::DeleteMarker => return with_marker(C::MethodNotAllowed, message),
        S::NoSuchVersion => C::NoSuchVersion,
        S::FileNotFound | S::DirectoryNotFound => C::NoSuchKey,
        S::BucketNotEmpty | S::ContainsSnapshot => C::BucketNotEmpty,
        S::BucketAlreadyExists => C::BucketAlreadyExists,
        S::KeyAlreadyExists => return precondition_failed("If-None-Match"),
        S::EtagMismatch => return precondition_failed("If-Match"),
        S::InvalidBucketName => C::InvalidBucketName,
        S::DetectedLoopInBucketLinks | S::NoObjectLock => C::InvalidRequest,
        S::InvalidBucketState => C::InvalidBucketState,
        S::NameTooLong => C::KeyTooLongError,
        S::InvalidRequest if message.contains(ACLS_DISABLED) => {
            return custom(
                "AccessControlListNotSupported",
                StatusCode::BAD_REQUEST,
                message,
            );
        }
        S::InvalidRequest if message.contains(ACL_IN_USE) => {
            return custom(
                "InvalidBucketAclWithObjectOwnership",
                StatusCode::BAD_REQUEST,
                message,
            );
        }
        S::InvalidKeyName | S::InvalidPath | S::InvalidRequest => C::InvalidArgument,
        S::NotAFile | S::FileAlreadyExists | S::NotADirectory | S::IsADirectory => {
            // Not 409: clients interpret that as a failed precondition (`object_store`: "already exists").
            let message = format!("{message}: a path cannot be both a file and a directory");
            return error_with_message(C::InvalidArgument, message);
        }
        S::QuotaExceeded | S::QuotaError => {
            return custom("QuotaExceeded", StatusCode::FORBIDDEN, message);
        }
        S::KeyUnderLeaseSoftLimitPeriod => C::OperationAborted,
        S::AtomicWriteConflict => C::ConditionalRequestConflict,
        S::AccessDenied | S::PermissionDenied | S::ReadOnly => C::AccessDenied,
        S::MalformedPolicy => C::MalformedPolicy,
        S::NoSuchMultipartUploadError => C::NoSuchUpload,
        S::BucketEncryptionKeyNotFound => {
            return custom("KMS.NotFoundException", StatusCode::BAD_REQUEST, message);
        }
        S::MasterKeyUnavailable => {
            return custom(
                "KMS.KeyUnavailableException",
                StatusCode::SERVICE_UNAVAILABLE,
                message,
            );
        }
        S::CustomerKeyNeeded => C::InvalidRequest,
        S::EntityTooSmall => C::EntityTooSmall,
        S::InvalidPart => C::InvalidPart,
        S::InvalidPartOrder => C::InvalidPartOrder,
        S::NotSupportedOperation => C::NotImplemented,
        S::Busy => C::SlowDown,
        _ if error.is_transient() => C::ServiceUnavailable,
        _ => C::InternalError,
    };
    error_with_message(code, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(error: S3Error, date: Option<&str>) -> String {
        let mut response = error.to_http_response().unwrap();
        add_error_details(&mut response, date);
        assert!(!response.headers().contains_key(ELEMENTS_HEADER));
        let body = response.body().bytes().unwrap();
        String::from_utf8(body.to_vec()).unwrap()
    }

    #[test]
    fn error_responses_include_condition_skew_and_message() {
        let failed = document(precondition_failed("If-Match"), None);
        assert!(
            failed.contains("<Condition>If-Match</Condition></Error>"),
            "{failed}"
        );
        let skewed = error_with_message(S3ErrorCode::RequestTimeTooSkewed, "too skewed");
        let skewed = document(skewed, Some("20260101T000000Z<x>"));
        assert!(
            skewed.contains("<RequestTime>20260101T000000Zx</RequestTime>"),
            "{skewed}"
        );
        let bare = document(S3Error::new(S3ErrorCode::SignatureDoesNotMatch), None);
        assert!(bare.contains("<Message>The request signature"), "{bare}");
    }

    #[test]
    fn an_unknown_outcome_suppresses_the_response() {
        let of = |error| is_outcome_unknown(&to_s3_error(error).to_http_response().unwrap());
        let reason = "lost".to_owned();
        assert!(of(ClientError::Unknown { reason }));
        assert!(!of(ClientError::SessionExpired));
    }

    #[test]
    fn a_busy_om_asks_the_client_to_slow_down() {
        let error = to_s3_error(ClientError::Om {
            status: Status::Busy,
            message: String::new(),
        });
        assert_eq!(*error.code(), S3ErrorCode::SlowDown);
    }

    #[test]
    fn a_file_directory_clash_is_a_bad_request() {
        let message = String::new();
        let error = to_s3_error(ClientError::Om {
            status: Status::NotAFile,
            message,
        });
        assert_eq!(error.status_code(), Some(StatusCode::BAD_REQUEST));
    }
}
