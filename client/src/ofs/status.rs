//! The status of a file or directory, with owner and group resolved to names.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use ozone_common::caller::{group_name, user_name};
use ozone_common::escape;
use ozone_model::native_acl::UNMAPPED;
use ozone_model::{Redundancy, Scheme};
use ozone_proto::namespace::{Inode, InodeKind, InodeRow};
use parking_lot::Mutex;

use super::error::Result;
use crate::ClientError;
use crate::namespace::location_of;

/// A file type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A directory, a bucket, a volume or the root.
    Directory,
    /// A file.
    File,
    /// A symbolic link. Links are shown and not followed.
    Symlink,
    /// A pipe, a socket or a device.
    Special,
}

/// The attributes of a file or directory.
#[derive(Debug, Clone)]
pub struct FileStatus {
    /// The last path component; empty for the root.
    pub name: String,
    /// File type.
    pub kind: Kind,
    /// Bytes of content; 0 for directories, except for the entries of `.snapshot`.
    pub length: u64,
    /// Number of replicas or units; 0 for the root and a volume.
    pub replication: u32,
    /// Block size in bytes; 0 for the root, a volume and a bucket.
    pub block_size: u64,
    /// Modification time in milliseconds since the epoch.
    pub modified_ms: u64,
    /// Access time in milliseconds since the epoch.
    pub accessed_ms: u64,
    /// Permission bits.
    pub mode: u32,
    /// Name of its owner.
    pub owner: String,
    /// Name of its group.
    pub group: String,
    /// The inode; none for the root.
    pub inode: Option<Inode>,
}

impl FileStatus {
    /// Returns the row of the inode; none for the root.
    pub fn row(&self) -> Option<&InodeRow> {
        self.inode.as_ref()?.row.as_ref()
    }

    /// Returns the erasure-coding scheme, if any.
    pub fn scheme(&self) -> Option<Scheme> {
        Redundancy::of_row(self.row()?.replication).scheme()
    }

    /// Returns the bytes of content with all replicas or parity. Saturates.
    pub fn consumed(&self) -> u64 {
        match self.scheme() {
            Some(scheme) => Redundancy::ErasureCoded(scheme).stored_bytes(self.length),
            None => self.length.saturating_mul(self.replication.into()),
        }
    }

    /// Whether this is a directory, a bucket, a volume or the root.
    pub fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }
}

/// Cache of user and group names by id. Lookups run on blocking threads.
#[derive(Debug, Clone, Default)]
pub(super) struct NameCache {
    users: Arc<Mutex<HashMap<u32, String>>>,
    groups: Arc<Mutex<HashMap<u32, String>>>,
}

impl NameCache {
    async fn user(&self, uid: u32) -> String {
        cached_name(&self.users, uid, user_name).await
    }

    async fn group(&self, gid: u32) -> String {
        cached_name(&self.groups, gid, group_name).await
    }
}

async fn cached_name<K: Copy + Eq + Hash + Send + 'static + ToString>(
    cache: &Mutex<HashMap<K, String>>,
    id: K,
    look_up: fn(K) -> String,
) -> String {
    if let Some(name) = cache.lock().get(&id) {
        return name.clone();
    }
    let looked_up = tokio::task::spawn_blocking(move || look_up(id)).await;
    let name = looked_up.unwrap_or_else(|_| id.to_string());
    cache.lock().insert(id, name.clone());
    name
}

/// Converts inodes to [`FileStatus`].
#[derive(Debug, Clone)]
pub(super) struct StatusBuilder {
    pub(super) names: NameCache,
    pub(super) block_size: u64,
}

impl StatusBuilder {
    pub(super) async fn inode(&self, inode: Inode) -> Result<FileStatus> {
        let name = escape::to_text(&location_of(&inode)?.name).into_owned();
        let Some(row) = inode.row.as_ref() else {
            return Err(ClientError::protocol("OM", "inode has no attributes").into());
        };
        let mut status = self.row(row).await;
        status.name = name;
        let parent = location_of(&inode)?.dir.unwrap_or_default();
        if parent.volume_id != 0 {
            status.replication = Redundancy::of_row(row.replication).nodes() as u32;
        }
        if parent.bucket_id != 0 {
            status.block_size = self.block_size;
        }
        status.inode = Some(inode);
        Ok(status)
    }

    /// Returns a status without name, replication, block size and inode.
    pub(super) async fn row(&self, row: &InodeRow) -> FileStatus {
        let kind = match row.kind() {
            InodeKind::Directory => Kind::Directory,
            InodeKind::File => Kind::File,
            InodeKind::Symlink => Kind::Symlink,
            _ => Kind::Special,
        };
        let directory = kind == Kind::Directory;
        FileStatus {
            name: String::new(),
            kind,
            length: if directory { 0 } else { row.size },
            replication: 0,
            block_size: 0,
            modified_ms: row.mtime_ns / 1_000_000,
            accessed_ms: row.atime_ns / 1_000_000,
            mode: row.mode & 0o7777,
            owner: match row.uid {
                UNMAPPED if !row.owner.is_empty() => row.owner.clone(),
                uid => self.names.user(uid).await,
            },
            group: self.names.group(row.gid).await,
            inode: None,
        }
    }
}
