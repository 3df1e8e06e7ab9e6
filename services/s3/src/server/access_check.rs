//! The checks between the verification of the signature and the parsing of the request.

use http::{Extensions, Uri};
use ozone_gateway::{Ticket, Work};
use s3s::access::{S3Access, S3AccessContext};
use s3s::dto::{PutObjectInput, UploadPartInput};
use s3s::{S3Request, S3Result};

use crate::auth::unsigned::unsigned;
use crate::body::{detached, xml_digests};
use crate::error::slow_down;
use crate::form::Signer;
use crate::gateway::Gateway;
use crate::http::uri::parameters;
use crate::http::{address, allowed_headers};
use crate::server::charge::Charge;
use crate::server::observe::Observer;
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

/// A listing of so few keys costs no more than other requests. Hadoop's clients probe directories with them.
const SHORT_LISTING: u32 = 100;

/// Waits for the turn of `user`, whose signature has been verified.
pub(super) async fn admit(
    extensions: &Extensions,
    user: &str,
    uri: &Uri,
    is_listing: bool,
) -> S3Result<()> {
    let is_short = || {
        let query = parameters(uri.query().unwrap_or_default());
        let limits = query.iter().filter(|(name, _)| name == "max-keys");
        let most = limits
            .map(|(_, it)| it.parse::<u32>().unwrap_or(u32::MAX))
            .max();
        most.is_some_and(|keys| keys <= SHORT_LISTING)
    };
    let work = match is_listing && !is_short() {
        true => Work::Listing,
        false => Work::Plain,
    };
    match extensions.get::<Ticket>() {
        Some(ticket) => ticket.admit(user, work).await.map_err(slow_down),
        None => Err(s3s::s3_error!(InternalError, "the request has no ticket")),
    }
}

/// Checks and admits a request before its body is read, and reserves memory for an XML body.
pub(crate) struct AccessCheck(pub(crate) Gateway);

#[ozone_macros::boxed_async]
impl S3Access for AccessCheck {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let signed = request.uri().clone();
        let uri = address::path_style(&signed, request.extensions_mut());
        let signer = request
            .extensions_mut()
            .get::<Signer>()
            .map(|it| it.0.clone());
        if let Some((name, _)) = operations::find(request.s3_op().name()) {
            Observer::name(request.extensions_mut(), name);
        }
        let operation = request.s3_op().name();
        let bytes = xml_digests::size(request.method(), &uri, request.headers());
        if request.credentials().is_none()
            && signer.is_none()
            && (!PUBLIC_OPERATIONS.contains(&operation) || bytes > MAX_UNSIGNED_DOCUMENT)
        {
            return Err(unsigned());
        }
        operations::check(operation, request.uri())?;
        allowed_headers::check(operation, request.method(), request.headers())?;
        let is_listing = operation.starts_with("List");
        let user = self.0.users.name(signer.as_ref().or(request.credentials()));
        admit(request.extensions_mut(), &user, &uri, is_listing).await?;
        let memory = self.0.memory.of(&user);
        let document = match bytes {
            0 => None,
            _ => Some(memory.reservation(bytes).await.map_err(slow_down)?),
        };
        Charge::assign(request.extensions_mut(), memory, document);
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
