//! The checks between the verification of the signature and the parsing of the request.

use ozone_common::gateway::Memory;
use s3s::access::{S3Access, S3AccessContext};
use s3s::dto::{PutObjectInput, UploadPartInput};
use s3s::{S3Request, S3Result};

use crate::auth::unsigned::unsigned;
use crate::body::{detached, xml_digests};
use crate::error::slow_down;
use crate::form::Signer;
use crate::http::{address, allowed_headers};
use crate::server::operations;

/// The operations that an ACL or a policy can open to unsigned requests, besides GetObject and HeadObject.
const PUBLIC_OPERATIONS: [&str; 14] = [
    "HeadBucket",
    "ListObjects",
    "ListObjectsV2",
    "ListObjectVersions",
    "GetObjectAttributes",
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

/// Checks a request before its body is read, and reserves memory for an XML body.
pub(crate) struct AccessCheck(pub(crate) Memory);

#[async_trait::async_trait]
impl S3Access for AccessCheck {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let signed = request.uri().clone();
        let uri = address::path_style(&signed, request.extensions_mut());
        let has_signer = request.extensions_mut().get::<Signer>().is_some();
        let operation = request.s3_op().name();
        let bytes = xml_digests::size(request.method(), &uri, request.headers());
        if request.credentials().is_none()
            && !has_signer
            && (!PUBLIC_OPERATIONS.contains(&operation) || bytes > MAX_UNSIGNED_DOCUMENT)
        {
            return Err(unsigned());
        }
        operations::check(operation, request.uri())?;
        allowed_headers::check(operation, request.method(), request.headers())?;
        if bytes > 0 {
            let reservation = self.0.reservation(bytes).await.map_err(slow_down)?;
            request.extensions_mut().insert(reservation);
        }
        Ok(())
    }

    async fn put_object(&self, request: &mut S3Request<PutObjectInput>) -> S3Result<()> {
        detached::attach(&request.extensions, &mut request.input.body);
        Ok(())
    }

    async fn upload_part(&self, request: &mut S3Request<UploadPartInput>) -> S3Result<()> {
        detached::attach(&request.extensions, &mut request.input.body);
        Ok(())
    }
}
