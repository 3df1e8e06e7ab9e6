//! The deletion of the files of an object store that only mounts see.

use std::sync::Arc;

use bytes::Bytes;
use ozone_model::prefixes::split;
use ozone_proto::namespace::{DirRef, ReadDirRequest, ReadDirResponse, UnlinkRequest};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use super::Objects;
use crate::namespace::call;
use crate::{ClientError, Result, own_session};

/// Entries of a directory that are listed at a time.
const PAGE: u32 = 1000;

impl Objects {
    /// Removes the files of an object store that mounts have not published, as `rm` in a mount does. Lists the whole bucket.
    pub async fn delete_unpublished(&self, volume: &str, bucket: &str) -> Result<()> {
        let root = self.bucket_dir(volume, bucket).await?;
        let mut pages = Vec::from_iter(root.is_object_store().then(<(Bytes, Bytes)>::default));
        while let Some((prefix, after)) = pages.pop() {
            let request = ReadDirRequest {
                dir: Some(root),
                prefix: Some(prefix.clone()),
                after,
                limit: PAGE,
                known_dir: None,
                with_all_keys: false,
            };
            let page = match self.list_prefix(request).await {
                Err(error) if error.is_not_found() => continue,
                page => page?,
            };
            let last = page.entries.last().and_then(|it| it.r#ref.as_ref());
            let after = last.map_or(page.resume, |it| Bytes::copy_from_slice(split(&it.name).1));
            pages.extend(page.more.then_some((prefix, after)));
            for entry in page.entries {
                let name = entry.r#ref.unwrap_or_default().name;
                if name.ends_with(b"/") {
                    pages.push((name, Bytes::new()));
                } else if entry.row.is_some_and(|it| !it.draft_key.is_empty()) {
                    self.unlink_draft(root, name).await?;
                }
            }
        }
        Ok(())
    }

    async fn list_prefix(&self, request: ReadDirRequest) -> Result<ReadDirResponse> {
        call!(self.namespace.om(), ReadDir, request)
    }

    async fn unlink_draft(&self, root: DirRef, name: Bytes) -> Result<()> {
        // Without a session, a name means only the object.
        let session = own_session(&self.session, self.namespace()).await?;
        let namespace = self.namespace().for_session(Arc::new(session.id().into()));
        let request = UnlinkRequest {
            dir: Some(root),
            name,
            ..Default::default()
        };
        match namespace.unlink(request).await {
            Err(error) if error.is_not_found() => Ok(()),
            outcome => outcome.map(drop),
        }
    }
}
