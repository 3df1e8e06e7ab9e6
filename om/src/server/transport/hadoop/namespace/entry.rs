//! Resolves a key to an entry, on which the native operations by inode can work.

use bytes::Bytes;
use ozone_proto::namespace::{DirRef, Inode, InodeRef, InodeRow, ReadDirRequest, SetAttrRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{GetKeyInfoRequest, KeyArgs, KeyInfo, Status};

use crate::error::{OmError, Result};
use crate::server::transport::hadoop::call::{Call, reply_of};
use crate::state::namespace::{self, bucket_layout};
use crate::state::reads::key_info::{self, Names};

/// An inode under one of its names, or the root of a bucket or a snapshot.
#[derive(Default)]
pub(super) struct Entry {
    pub(super) location: InodeRef,
    pub(super) row: InodeRow,
}

impl From<Inode> for Entry {
    fn from(inode: Inode) -> Self {
        Self {
            location: inode.r#ref.unwrap_or_default(),
            row: inode.row.unwrap_or_default(),
        }
    }
}

/// Returns the arguments that name `key` in the bucket of `bucket`.
pub(super) fn key_in(bucket: &KeyArgs, key: &str) -> KeyArgs {
    KeyArgs {
        volume_name: bucket.volume_name.clone(),
        bucket_name: bucket.bucket_name.clone(),
        key_name: key.trim_matches('/').to_owned(),
        ..Default::default()
    }
}

impl Entry {
    /// Looks up `key` in the bucket of `bucket`, with one read. Refuses the entries of an object store.
    pub(super) async fn find(call: &Call<'_>, bucket: &KeyArgs, key: &str) -> Result<Option<Self>> {
        let request = GetKeyInfoRequest {
            key_args: key_in(bucket, key),
            status_only: Some(true),
            ..Default::default()
        };
        let found = match call.read(Body::GetKeyInfoRequest(request)).await {
            Err(error) if error.status() == Status::KeyNotFound => return Ok(None),
            reply => reply_of!(reply?, GetKeyInfoResponse)?.key_info,
        };
        let entry = found.and_then(|key| key.inode).map(Self::from);
        if let Some(entry) = &entry {
            bucket_layout::of(&entry.inside()).check_filesystem()?;
        }
        Ok(entry)
    }

    /// Like [`find`](Self::find), but refuses an absent key with the status `missing`.
    pub(super) async fn get(call: &Call<'_>, args: &KeyArgs, missing: Status) -> Result<Self> {
        let found = match Self::find(call, args, &args.key_name).await {
            Err(error) if error.status() == Status::NameTooLong => None,
            found => found?,
        };
        found.ok_or_else(|| {
            let KeyArgs {
                volume_name,
                bucket_name,
                key_name,
                ..
            } = args;
            OmError::refused(
                missing,
                format!("/{volume_name}/{bucket_name}/{key_name}: no such file or directory"),
            )
        })
    }

    pub(super) fn is_directory(&self) -> bool {
        namespace::is_dir(&self.row)
    }

    /// Returns the reference by which the entries of this directory name it.
    pub(super) fn inside(&self) -> DirRef {
        let (above, id) = (self.location.dir.unwrap_or_default(), self.row.object_id);
        DirRef {
            bucket_id: if above.bucket_id == 0 {
                id
            } else {
                above.bucket_id
            },
            parent_id: id,
            ..above
        }
    }

    /// Returns up to `limit` entries of this directory after a name, and whether more follow.
    pub(super) async fn children(
        &self,
        call: &Call<'_>,
        after: Bytes,
        limit: u32,
    ) -> Result<(Vec<Self>, bool)> {
        let request = ReadDirRequest {
            dir: Some(self.inside()),
            after,
            limit,
            prefix: None,
            known_dir: None,
            with_all_keys: false,
        };
        let page = reply_of!(call.read(Body::ReadDir(request)).await?, ReadDir)?;
        Ok((
            page.entries.into_iter().map(Self::from).collect(),
            page.more,
        ))
    }

    /// Returns a request that changes none of the attributes yet.
    pub(super) fn set_attr(self) -> SetAttrRequest {
        SetAttrRequest {
            r#ref: Some(self.location),
            ..Default::default()
        }
    }

    /// Describes the entry as `key` in the bucket of `bucket`, without its blocks, user metadata and tags. The protocol
    /// cannot describe symbolic links and special files, so they are files that cannot be opened.
    pub(super) fn into_key_info(self, bucket: &KeyArgs, key: &str) -> KeyInfo {
        let names = Names {
            volume: &bucket.volume_name,
            bucket: &bucket.bucket_name,
            key,
        };
        let inode = Inode {
            r#ref: Some(self.location),
            ..Default::default()
        };
        let writer = self.row.hsync_client;
        KeyInfo {
            is_file: Some(!namespace::is_dir(&self.row)),
            data_size: key_info::listed_size(&self.row),
            metadata: Vec::from_iter((writer != 0).then(|| key_info::hsync_mark(writer))),
            tags: Vec::new(),
            ..key_info::of(names, self.row, Some(inode))
        }
    }
}
