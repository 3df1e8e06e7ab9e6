//! The object interface: volumes, buckets and keys, as the shell and the gateways use them.

mod buckets;
mod changes;
mod data_copy;
mod encryption;
mod keys;
mod mirror;
mod multipart;
mod object_lock;
mod paged_copy;
mod quotas;
mod restore;
mod rights;
mod s3;
mod settings;
mod snapshot_holds;
mod snapshots;
mod undelete;
mod unpublished;
mod upload;
mod versions;
mod volumes;

use bytes::Bytes;
use ozone_proto::namespace::DirRef;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{
    InfoBucketRequest, ServiceInfo, ServiceListRequest, ServiceListResponse, Status,
};
use ozone_proto::settings::{Encryption, TypedSetting};

use crate::data::Data;
use crate::namespace::{Namespace, ROOT, dir_of};
use crate::{ClientError, OwnSession, Result};

pub use buckets::NewBucket;
pub use changes::ChangedRange;

pub use keys::{KeyName, NewKey};
pub use multipart::{CopyFrom, UploadsPage};
pub use paged_copy::NewCopy;
pub use quotas::QuotaChange;
pub use rights::{AclTarget, bucket_owner_grants, canned_acl};
pub use s3::{ListRequest, ListedPage, S3Key};
pub use snapshots::{BucketName, DiffPage, NewSnapshot, SnapshotPair};
pub use undelete::{DeletedFilter, DeletedListing, UndeleteChoice};
pub use upload::Upload;
pub use versions::VersionsRequest;

/// The first layout of the OMs with imports and undelete. The data of release 0.5.0 has an earlier one until its finalization.
const LAYOUT_WITH_IMPORTS: u32 = 18;

/// The object interface for one caller. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Objects {
    namespace: Namespace,
    data: Data,
    inline_limit: usize,
    session: OwnSession,
}

/// Selects one page of a listing.
#[derive(Debug, Clone, Default)]
pub struct Page {
    /// Only names with this prefix.
    pub prefix: String,
    /// Only names after this one.
    pub start: String,
    /// Maximum number of entries, or 0 for the server's page size.
    pub limit: u32,
}

/// Sends a request and extracts the expected response variant.
macro_rules! call {
    ($objects:expr, $request:ident, $response:ident, $body:expr) => {
        match $objects.call(Request::$request($body)).await? {
            Some(Response::$response(response)) => Ok(response),
            _ => Err(ClientError::protocol(
                "OM",
                concat!("missing response body for ", stringify!($request)),
            )),
        }
    };
}
pub(crate) use call;

/// Like [`call`], but retries past the deadline until the outcome of the change is known.
macro_rules! call_until_resolved {
    ($objects:expr, $request:ident, $response:ident, $body:expr) => {
        match $objects
            .call_until_resolved(Request::$request($body))
            .await?
        {
            Some(Response::$response(response)) => Ok(response),
            _ => Err(ClientError::protocol(
                "OM",
                concat!("missing response body for ", stringify!($request)),
            )),
        }
    };
}
pub(crate) use call_until_resolved;

impl Objects {
    /// Returns the name of the user that requests carry.
    pub fn user(&self) -> &str {
        &self.namespace.caller().user
    }

    /// Returns all that the caller's rights depend on.
    pub fn identity(&self) -> (String, Option<std::net::IpAddr>, crate::Claims) {
        let om = self.namespace.om();
        (
            om.caller().user.clone(),
            om.caller().remote,
            om.claims().clone(),
        )
    }

    /// Returns the interface for the user of this process. A gateway thus looks up what its own work needs.
    pub fn as_process(&self) -> Self {
        self.with_om(self.namespace.om().as_process())
    }

    /// Returns an interface whose requests count as `action` in policies.
    pub fn for_s3_action(&self, action: &'static str) -> Self {
        self.claiming(|claims| claims.s3_action = Some(action))
    }

    /// Returns an interface whose requests count in policies as those for a version, if `is_versioned`.
    pub fn for_s3_version(&self, is_versioned: bool) -> Self {
        self.claiming(|claims| claims.s3_versioned = is_versioned)
    }

    /// Returns an interface with the caller and the session of `namespace`.
    pub fn with_namespace(&self, namespace: &Namespace) -> Self {
        self.with_om(namespace.om().clone())
    }

    /// Returns the namespace, for the same caller.
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    fn claiming(&self, change: impl FnOnce(&mut crate::Claims)) -> Self {
        let om = self.namespace.om();
        let mut claims = om.claims().clone();
        change(&mut claims);
        self.with_om(om.clone().with_claims(claims))
    }

    fn with_om(&self, om: crate::om::OmClient) -> Self {
        let namespace = Namespace::new(om);
        Self {
            data: self.data.with(namespace.clone()),
            namespace,
            ..self.clone()
        }
    }

    pub(crate) fn new(
        namespace: Namespace,
        data: Data,
        inline_limit: usize,
        session: OwnSession,
    ) -> Self {
        Self {
            namespace,
            data,
            inline_limit,
            session,
        }
    }

    pub(crate) async fn call(&self, body: Request) -> Result<Option<Response>> {
        self.namespace.om().call(body).await
    }

    async fn call_until_resolved(&self, body: Request) -> Result<Option<Response>> {
        self.namespace.om().call_until_resolved(body).await
    }

    /// Lists the servers of the cluster. Refuses OMs from before release 0.6.0, which would ignore parts of many requests.
    pub async fn service_list(&self) -> Result<Vec<ServiceInfo>> {
        let response = self.services().await?;
        if response.layout_version.is_none() {
            let message = "the OMs are older than release 0.6.0, which this client needs: stop the cluster, and upgrade its servers";
            return Err(ClientError::om(Status::NotSupportedOperation, message));
        }
        Ok(response.service_info)
    }

    pub(crate) async fn services(&self) -> Result<ServiceListResponse> {
        let request = ServiceListRequest::default();
        call!(self, ServiceListRequest, ServiceListResponse, request)
    }

    pub(crate) async fn is_finalized(&self) -> Result<bool> {
        Ok(self.services().await?.layout_version() >= LAYOUT_WITH_IMPORTS)
    }

    /// Refuses `features`, a plural, until the upgrade from release 0.5.0 is finalized. A job of many requests would otherwise
    /// stop halfway.
    pub async fn check_finalized(&self, features: &str) -> Result<()> {
        if self.is_finalized().await? {
            return Ok(());
        }
        let text =
            format!("{features} need a finalized upgrade: run `ozone admin upgrade finalize`");
        Err(ClientError::om(Status::InvalidRequest, text))
    }

    /// Returns the root directory of a bucket.
    pub async fn bucket_dir(&self, volume: &str, bucket: &str) -> Result<DirRef> {
        Ok(self.dir_for_key(volume, bucket, None, false).await?.0)
    }

    /// Like [`bucket_dir`](Self::bucket_dir). With `key`, it fails unless the caller may write that key. Also returns
    /// whether a new key must be encrypted. `is_open`: CreateKey has accepted the key with its attributes.
    async fn dir_for_key(
        &self,
        volume: &str,
        bucket: &str,
        key: Option<&str>,
        is_open: bool,
    ) -> Result<(DirRef, bool)> {
        let request = InfoBucketRequest {
            usage_may_lag: Some(true),
            key_to_write: key.map(str::to_owned),
            key_is_open: is_open.then_some(true),
            properties_only: None,
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
        };
        let response = call!(self, InfoBucketRequest, InfoBucketResponse, request)?;
        let settings = response
            .bucket_info
            .map(|it| it.settings)
            .unwrap_or_default();
        let encrypts = self.requests_encryption() || Encryption::find(&settings).is_some();
        if let Some(root) = response.root {
            return Ok((root, encrypts));
        }
        // A dangling link. The lookup's error names the missing volume or bucket.
        let volume = self.namespace.lookup(ROOT, volume.as_bytes()).await?;
        let bucket = self
            .namespace
            .lookup_bucket(dir_of(&volume)?, bucket.as_bytes())
            .await?;
        Ok((dir_of(&bucket)?, encrypts))
    }
}

/// Reads `max_bytes` bytes, or fewer at the end of the source.
async fn read_up_to(
    source: &mut (impl tokio::io::AsyncRead + Unpin),
    max_bytes: usize,
) -> Result<Bytes> {
    use tokio::io::AsyncReadExt;
    let mut buffer = bytes::BytesMut::with_capacity(max_bytes);
    while buffer.len() < max_bytes {
        let left = max_bytes - buffer.len();
        let read = (&mut *source).take(left as u64).read_buf(&mut buffer).await;
        match read {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) => {
                let reason = error.to_string();
                return Err(ClientError::Input { reason });
            }
        }
    }
    Ok(buffer.freeze())
}
