//! The restrictions that each operation accepts. One that no handler reads yields `NotImplemented`. As at Amazon, other
//! unknown headers are ignored.

use http::{HeaderMap, Method};
use s3s::{S3ErrorCode, S3Result};

use crate::error::error_with_message;

/// The starts of the names that restrict a request, after `x-amz-`. Amazon adds new headers to these families.
const RESTRICTIONS: &[&str] = &[
    "bucket-",
    "copy-source-",
    "expected-",
    "grant-",
    "if-",
    "object-",
    "source-",
];
const WITH_ACL: &[&str] = &[
    "CreateBucket",
    "PutBucketAcl",
    "PutObject",
    "PutObjectAcl",
    "CopyObject",
    "CreateMultipartUpload",
];
/// The ends of the headers of encryption.
const ENCRYPTION: &[&str] = &[
    "",
    "-aws-kms-key-id",
    "-bucket-key-enabled",
    "-customer-algorithm",
    "-customer-key",
    "-customer-key-md5",
];
/// The writes that take the headers of encryption.
const ENCRYPTING: &[&str] = &[
    "PutObject",
    "CopyObject",
    "CreateMultipartUpload",
    "UploadPart",
    "UploadPartCopy",
    "CompleteMultipartUpload",
];
const COPIES: &[&str] = &["CopyObject", "UploadPartCopy"];
const PUBLISHING: &[&str] = &["PutObject", "CopyObject", "CompleteMultipartUpload"];

/// Rejects a header that `operation` would ignore.
pub(crate) fn check(operation: &str, method: &Method, headers: &HeaderMap) -> S3Result<()> {
    for (name, value) in headers {
        let is_allowed = match name.as_str().strip_prefix("x-amz-") {
            Some(name) => allows_extension(operation, name, method.is_safe()),
            // A read that ignores a precondition changes nothing, and caches send them with any GET.
            None => method.is_safe() || allows_on_write(operation, name.as_str(), value.is_empty()),
        };
        if !is_allowed {
            let empty = if value.is_empty() { "empty " } else { "" };
            let message = format!("{operation} with the {empty}header {name} is not implemented");
            return Err(error_with_message(S3ErrorCode::NotImplemented, message));
        }
    }
    Ok(())
}

fn allows_extension(operation: &str, name: &str, is_read: bool) -> bool {
    if let Some(rest) = name.strip_prefix("server-side-encryption") {
        return ENCRYPTION.contains(&rest) && (is_read || ENCRYPTING.contains(&operation));
    }
    if let Some(rest) = name.strip_prefix("copy-source-server-side-encryption") {
        return ENCRYPTION.contains(&rest)
            && rest.starts_with("-customer")
            && COPIES.contains(&operation);
    }
    match name {
        "acl" | "grant-full-control" | "grant-read" | "grant-read-acp" | "grant-write"
        | "grant-write-acp" => is_read || WITH_ACL.contains(&operation),
        "copy-source"
        | "copy-source-if-match"
        | "copy-source-if-none-match"
        | "copy-source-if-modified-since"
        | "copy-source-if-unmodified-since"
        | "source-expected-bucket-owner" => COPIES.contains(&operation),
        "object-lock-mode" | "object-lock-retain-until-date" | "object-lock-legal-hold" => {
            matches!(
                operation,
                "PutObject" | "CopyObject" | "CreateMultipartUpload"
            )
        }
        "transition-default-minimum-object-size" => operation == "PutBucketLifecycleConfiguration",
        "copy-source-range" => operation == "UploadPartCopy",
        "expected-bucket-owner" => operation != "CreateBucket",
        "bucket-object-lock-enabled" | "object-ownership" => operation == "CreateBucket",
        "confirm-remove-self-bucket-access" => operation == "PutBucketPolicy",
        "object-attributes" | "max-parts" | "part-number-marker" => is_read,
        "mp-object-size" => operation == "CompleteMultipartUpload",
        // There is one region, no bucket demands a token, and no object has annotations.
        "bucket-region" | "bucket-object-lock-token" | "object-annotation-directive" => true,
        _ => !RESTRICTIONS.iter().any(|start| name.starts_with(start)),
    }
}

/// `s3s` takes an empty precondition for none.
fn allows_on_write(operation: &str, name: &str, is_empty: bool) -> bool {
    match name {
        "if-match" => !is_empty && (PUBLISHING.contains(&operation) || operation == "DeleteObject"),
        "if-none-match" => !is_empty && PUBLISHING.contains(&operation),
        "content-range" => false,
        _ => !name.starts_with("if-"),
    }
}
