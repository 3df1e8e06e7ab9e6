//! The versions of keys. Other calls reach a version by its [address](version::address).

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{CopyKeyResponse, ListObjectsRequest};
use ozone_proto::version::{self, VersionId};

use super::{CopyFrom, KeyName, ListRequest, ListedPage, Objects, S3Key, call, s3};
use crate::{ClientError, Result};

/// Selects one page of versions and delete markers.
#[derive(Debug, Clone, Default)]
pub struct VersionsRequest {
    /// The keys.
    pub keys: ListRequest,
    /// Also the entries of the key `keys.after` that are older than this one, which need not exist any more.
    pub after_version: Option<VersionId>,
}

impl VersionsRequest {
    /// Moves past `page`. Returns false if it was the last one.
    pub fn advance(&mut self, page: &ListedPage) -> bool {
        self.keys.after = String::from_utf8_lossy(page.last()).into_owned();
        self.after_version = page.last_version().parse().ok();
        page.more()
    }
}

impl Objects {
    /// Lists one page of entries, by key and the newest first. Without versioning, each key is one null version.
    pub async fn list_versions(
        &self,
        volume: &str,
        bucket: &str,
        list: &VersionsRequest,
    ) -> Result<ListedPage> {
        let request = ListObjectsRequest {
            versions: Some(true),
            after_version: list.after_version.map(|id| id.to_string()),
            ..s3::request(volume, bucket, &list.keys)
        };
        call!(self, ListObjects, ListObjects, request)
    }

    /// Makes a copy of a version the current one. All other versions stay.
    pub async fn restore_version(
        &self,
        name: KeyName<'_>,
        id: VersionId,
    ) -> Result<CopyKeyResponse> {
        let key = &version::address(name.key, id);
        let from = CopyFrom {
            name: KeyName { key, ..name },
            etag: None,
            replace_metadata: false,
            replace_tags: false,
        };
        let old = self.head_object(from.name).await?;
        self.encrypting_like(old.encryption())
            .copy_object(from, name, S3Key::default(), None)
            .await
    }

    pub(super) async fn has_versions(&self, volume: &str, bucket: &str) -> Result<bool> {
        let mut first = VersionsRequest::default();
        first.keys.limit = 1;
        Ok(!self
            .list_versions(volume, bucket, &first)
            .await?
            .objects
            .is_empty())
    }
}
