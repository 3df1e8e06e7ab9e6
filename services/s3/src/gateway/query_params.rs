//! Rejects unsupported query parameters, after the signature is verified.
//!
//! `s3s` ignores unknown parameters when it selects the operation. Without this check, `?append` would be a plain PUT,
//! and a DELETE of a subresource unknown to `s3s` would delete the bucket.

use http::Uri;
use s3s::{S3ErrorCode, S3Result};

use crate::auth::signature::{self, Presigned};
use crate::error::error_with_message;
use crate::http::uri::parameters;

/// Rejects query parameters that are neither in `known` nor allowed for all operations.
pub(crate) fn check_parameters(operation: &str, known: &[&str], uri: &Uri) -> S3Result<()> {
    let query = parameters(uri.query().unwrap_or_default());
    let presigned = signature::presigned(&query);
    let is_read = ["Get", "Head", "List"]
        .iter()
        .any(|verb| operation.starts_with(verb));
    let unsupported = |(name, value): &&(String, String)| {
        !(known.contains(&name.as_str())
            || is_always_allowed(name, presigned)
            || (is_read && is_vendor_option(name, value)))
    };
    match query.iter().find(unsupported) {
        None => Ok(()),
        Some((name, _)) => {
            let message = format!("{operation} with the parameter {name:?} is not implemented");
            Err(error_with_message(S3ErrorCode::NotImplemented, message))
        }
    }
}

/// Whether a read may ignore an unknown parameter, such as `metadata=true` of MinIO's client. A subresource has no value.
fn is_vendor_option(name: &str, value: &str) -> bool {
    !value.is_empty() && name != "versionId" && !name.to_ascii_lowercase().starts_with("x-amz-")
}

/// Whether every operation allows the parameter: signature fields, presigned headers, and `x-*` log annotations.
fn is_always_allowed(name: &str, presigned: Option<Presigned>) -> bool {
    match name.to_ascii_lowercase().starts_with("x-") {
        true if name.to_ascii_lowercase().starts_with("x-amz-") => presigned.is_some(),
        true => true,
        false => presigned.is_some_and(|version| signature::is_presigned_parameter(name, version)),
    }
}
