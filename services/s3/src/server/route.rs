//! Routes the requests that `s3s` does not parse.

use http::{Extensions, HeaderMap, Method, Uri};
use s3s::path::parse_path_style_with_validation;
use s3s::route::S3Route;
use s3s::{Body, S3Request, S3Response, S3Result};

use crate::auth::unsigned::unsigned;
use crate::bucket::{listen, versions};
use crate::gateway::Gateway;
use crate::http::uri::{bucket_and_key, decode, has_parameter, is_sts, parameters};
use crate::http::{address, allowed_headers};
use crate::object::names::AnyBucketName;
use crate::server::access_check::admit;
use crate::server::charge::Charge;
use crate::server::observe::Observer;
use crate::server::operations;
use crate::server::raw_headers::FirstPass;
use crate::subresource::{encryption, unconfigured};

/// Query parameters that select a subresource instead of the object.
const SUBRESOURCES: [&str; 6] = [
    "acl",
    "legal-hold",
    "retention",
    "tagging",
    "torrent",
    "uploadId",
];

/// These names stand for several operations each.
pub(super) const STS: &str = "Sts";
const UNCONFIGURED: &str = "Unconfigured";

fn operation_of(method: &Method, uri: &Uri) -> &'static str {
    match *method {
        _ if is_sts(method, uri) => STS,
        _ if unconfigured::is_match(method, uri) => UNCONFIGURED,
        Method::HEAD => "HeadObject",
        Method::PUT if encryption::is_match(method, uri) => "PutBucketEncryption",
        _ if encryption::is_match(method, uri) => "GetBucketEncryption",
        _ if versions::is_listing(method, uri) => "ListObjectVersions",
        _ if listen::is_match(method, uri) => listen::OPERATION,
        _ if has_parameter(uri, "attributes") => "GetObjectAttributes",
        _ if has_parameter(uri, "annotation") => "ListObjectAnnotations",
        _ => "GetObject",
    }
}

/// The custom route for reads of objects, ListObjectVersions, [`listen`], AssumeRole, [`encryption`], [`unconfigured`] subresources
/// and a [`FirstPass`].
pub(crate) struct CustomRoute(pub(crate) Gateway);

#[ozone_macros::boxed_async]
impl S3Route for CustomRoute {
    fn is_match(
        &self,
        method: &Method,
        uri: &Uri,
        _: &HeaderMap,
        extensions: &mut Extensions,
    ) -> bool {
        let uri = &address::path_style(uri, extensions);
        // `s3s` refuses an invalid path only outside the custom route.
        if parse_path_style_with_validation(&decode(uri.path()), &AnyBucketName).is_err() {
            return false;
        }
        if FirstPass::is_in(extensions)
            || unconfigured::is_match(method, uri)
            || encryption::is_match(method, uri)
            || is_sts(method, uri)
            || versions::is_listing(method, uri)
            || listen::is_match(method, uri)
        {
            return true;
        }
        let query = parameters(uri.query().unwrap_or_default());
        let other = || {
            query
                .iter()
                .any(|(name, _)| SUBRESOURCES.contains(&name.as_str()))
        };
        let reads = *method == Method::HEAD || (*method == Method::GET && !other());
        reads && bucket_and_key(uri.path()).is_some()
    }

    /// The OM decides about unsigned reads.
    async fn check_access(&self, request: &mut S3Request<Body>) -> S3Result<()> {
        if FirstPass::is_in(&request.extensions) {
            return Ok(());
        }
        request.uri = address::path_style(&request.uri, &request.extensions);
        let (method, uri) = (&request.method, &request.uri);
        let is_setting = unconfigured::is_match(method, uri) || encryption::is_match(method, uri);
        match request.credentials.is_none() && (is_setting || listen::is_match(method, uri)) {
            true => Err(unsigned()),
            false => Ok(()),
        }
    }

    async fn call(&self, mut request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        if let Some(pass) = request.extensions.remove::<FirstPass>() {
            return Ok(pass.end(request));
        }
        let user = self.0.users.name(request.credentials.as_ref());
        let operation = operation_of(&request.method, &request.uri);
        Observer::name(&request.extensions, operation);
        let is_listing = versions::is_listing(&request.method, &request.uri);
        admit(&request.extensions, &user, &request.uri, is_listing).await?;
        Charge::assign(&request.extensions, self.0.memory.of(&user), None);
        match operation {
            STS => return self.0.sts(request).await,
            UNCONFIGURED => return self.0.unconfigured(&request).await,
            _ => {}
        }
        operations::check(operation, &request.uri)?;
        allowed_headers::check(operation, &request.method, &request.headers)?;
        match operation {
            "ListObjectVersions" => self.0.versions_list(&request).await,
            listen::OPERATION => self.0.listen(&request).await,
            "ListObjectAnnotations" => self.0.annotations_list(&request).await,
            "GetBucketEncryption" => self.0.encryption_get(&request).await,
            "PutBucketEncryption" => self.0.encryption_put(request).await,
            _ => self.0.object_read(&request).await,
        }
    }
}
