//! Rejects unsupported operations and query parameters, after the signature is verified.
//!
//! `s3s` ignores unknown parameters when it selects the operation. Without this check, `?append` would be a plain PUT,
//! and a DELETE of a subresource unknown to `s3s` would delete the bucket.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{Extensions, Uri};
use s3s::access::{S3Access, S3AccessContext};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use crate::auth::signature::{self, Presigned};
use crate::body::xml_digests;
use crate::error::error_with_message;
use crate::gateway::OPERATIONS;
use crate::http::allowed_headers;
use crate::memory::Memory;
use crate::server::preflight::parameters;

/// The operations that an ACL or a policy can open to unsigned requests, besides GetObject and HeadObject.
const PUBLIC_OPERATIONS: [&str; 12] = [
    "HeadBucket",
    "ListObjects",
    "ListObjectsV2",
    "GetObjectTagging",
    "PutObject",
    "DeleteObject",
    "DeleteObjects",
    "CreateMultipartUpload",
    "UploadPart",
    "CompleteMultipartUpload",
    "AbortMultipartUpload",
    "ListParts",
];
/// Maximum bytes that the gateway buffers for a caller before the OM has checked its rights.
const MAX_UNSIGNED_DOCUMENT: usize = 1 << 20;

pub(crate) fn unsigned() -> S3Error {
    s3_error!(AccessDenied, "Access Denied: the request is not signed")
}

/// A request extension that records whether an unsigned request is a well-formed one for a public operation.
#[derive(Clone, Default)]
pub(crate) struct Admission(Arc<AtomicBool>);

impl Admission {
    pub(crate) fn watch(extensions: &mut Extensions) -> Self {
        extensions.get_or_insert_default::<Self>().clone()
    }

    pub(crate) fn grant(extensions: &Extensions) {
        if let Some(admission) = extensions.get::<Self>() {
            admission.0.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_granted(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Checks a request before its body is read, and reserves memory for an XML body.
pub(crate) struct AccessCheck(pub(crate) Memory);

#[async_trait::async_trait]
impl S3Access for AccessCheck {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let operation = request.s3_op().name();
        let bytes = xml_digests::size(request.method(), request.uri(), request.headers());
        if request.credentials().is_none()
            && (!PUBLIC_OPERATIONS.contains(&operation) || bytes > MAX_UNSIGNED_DOCUMENT)
        {
            return Err(unsigned());
        }
        check(operation, request.uri())?;
        allowed_headers::check(operation, request.method(), request.headers())?;
        if bytes > 0 {
            let reservation = self.0.reservation(bytes).await?;
            request.extensions_mut().insert(reservation);
        }
        Ok(())
    }
}

/// Rejects an operation or query parameter that is not in [`OPERATIONS`].
pub(crate) fn check(operation: &str, uri: &Uri) -> S3Result<()> {
    let is_requested = |(input, _): &&(&str, _)| input.strip_suffix("Input") == Some(operation);
    let Some((_, known)) = OPERATIONS.iter().find(is_requested) else {
        let message = format!("{operation} is not implemented");
        return Err(error_with_message(S3ErrorCode::NotImplemented, message));
    };
    check_parameters(operation, known, uri)
}

/// Rejects query parameters that are neither in `known` nor allowed for all operations.
pub(crate) fn check_parameters(operation: &str, known: &[&str], uri: &Uri) -> S3Result<()> {
    let query = parameters(uri.query().unwrap_or_default());
    let presigned = signature::presigned(&query);
    let unsupported =
        |name: &&String| !known.contains(&name.as_str()) && !is_always_allowed(name, presigned);
    match query.iter().map(|(name, _)| name).find(unsupported) {
        None => Ok(()),
        Some(name) => {
            let message = format!("{operation} with the parameter {name:?} is not implemented");
            Err(error_with_message(S3ErrorCode::NotImplemented, message))
        }
    }
}

/// Whether every operation allows the parameter: signature fields, presigned headers, and `x-*` log annotations.
fn is_always_allowed(name: &str, presigned: Option<Presigned>) -> bool {
    match name.to_ascii_lowercase().starts_with("x-") {
        true if name.to_ascii_lowercase().starts_with("x-amz-") => presigned.is_some(),
        true => true,
        false => presigned.is_some_and(|version| signature::is_presigned_parameter(name, version)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(operation: &str, target: &str) -> bool {
        check(operation, &target.parse().unwrap()).is_err()
    }

    #[test]
    fn unsupported_operations_and_parameters_are_rejected() {
        for (operation, target) in [
            ("PutObject", "/b/k"),
            ("PutObject", "/b/k?x-id=PutObject"),
            ("PutObject", "/b/k?X-Amz-Signature=0&x-amz-meta-a=b"),
            ("GetObject", "/b/k?versionId=null&response-expires=x"),
            ("UploadPart", "/b/k?partNumber=1&uploadId=x"),
            ("ListObjectsV2", "/b?list-type=2&fetch-owner=true&prefix=a"),
            ("GetBucketLocation", "/b?location"),
            ("DeleteBucket", "/b"),
        ] {
            assert!(!refused(operation, target), "{operation} {target}");
        }
        for (operation, target) in [
            ("PutObject", "/b/k?partNumber=1"),
            ("PutObject", "/b/k?uploadId=x"),
            ("PutObject", "/b/k?versionId=abc"),
            ("PutObject", "/b/k?%61ppend"),
            ("PutObject", "/b/k?x-amz-meta-a=b"),
            ("DeleteBucket", "/b?metadataConfiguration"),
            ("DeleteObject", "/b/k?annotation"),
            ("GetObject", "/b/k?prefix=a"),
            ("PutBucketCors", "/b?cors"),
            ("", "/b"),
        ] {
            assert!(refused(operation, target), "{operation} {target}");
        }
    }
}
