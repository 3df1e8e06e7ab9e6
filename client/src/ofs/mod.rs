//! A path-based filesystem with the semantics of Hadoop's `ofs`, for the command line and the gateways.
//!
//! `/` contains volumes, a volume contains buckets, and a bucket is a directory tree. Creating a directory at the first
//! or second level creates a volume or a bucket. Files are written as a whole and appear atomically. A rename stays
//! within its bucket, and `.snapshot` is read-only. An operation that breaks these rules fails before it changes
//! anything.

mod access;
mod acl;
mod attributes;
mod error;
mod listing;
mod locations;
mod path;
mod snapshots;
mod status;
mod summary;
mod trash;
mod write;
mod xattr;

use std::collections::HashSet;
use std::sync::Arc;

use md5::{Digest, Md5};
use ozone_model::hadoop::trash::TRASH;
use ozone_model::hadoop::{UMASK, forced_mode, rename_target};
use ozone_model::native_acl::UNMAPPED;
use ozone_proto::namespace::{
    CreateRequest, DirRef, Inode, InodeKind, InodeRef, InodeRow, RenameRequest, UnlinkRequest,
};
use ozone_proto::om::BucketLayoutProto;
use ozone_proto::om::Status;
use parking_lot::Mutex;

use crate::namespace::{ROOT, dir_of, location_of, snapshots_of};
use crate::objects::{BucketName, KeyName};
use crate::{Client, ClientError, FileReader};

pub use acl::{AclChange, AclSpec, acl_subject, parse_rwx, rwx};
pub use attributes::Times;
pub use error::{OfsError, Result};
pub use listing::Listing;
pub use locations::LocatedRange;
pub use path::{Level, OfsPath, SNAPSHOTS};
pub use status::{FileStatus, Kind};
pub use summary::{Checksum, ContentSummary, CrcKind};
pub use trash::{Trash, TrashOutcome};
pub use write::{NewFile, NewMode, OutputStream};
pub use xattr::{XAttrEncoding, XAttrFlags};

use status::StatusBuilder;

/// Permission bits of `/`, which all users may list.
const ROOT_MODE: u32 = 0o755;

/// The filesystem, for one caller. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Ofs {
    client: Client,
    status_builder: StatusBuilder,
    tmp_bucket: String,
    /// Buckets that have passed the layout check.
    checked_buckets: Arc<Mutex<HashSet<OfsPath>>>,
}

impl Ofs {
    /// Creates the filesystem. With `shared_tmp`, `/tmp` is the same bucket for all users.
    pub fn new(client: Client, shared_tmp: bool) -> Self {
        let tmp_bucket = match shared_tmp {
            true => "tmp".to_owned(),
            false => tmp_bucket_of(&client.caller().user),
        };
        let status_builder = StatusBuilder {
            names: status::NameCache::default(),
            block_size: client.config().block_size,
        };
        Self {
            client,
            status_builder,
            tmp_bucket,
            checked_buckets: Arc::default(),
        }
    }

    /// Parses a path.
    pub fn path(&self, text: &str) -> Result<OfsPath> {
        OfsPath::parse(text, &self.tmp_bucket)
    }

    /// Returns the underlying client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the status of `path`.
    pub async fn status(&self, path: &OfsPath) -> Result<FileStatus> {
        if path.level() == Level::Root {
            let row = InodeRow {
                kind: InodeKind::Directory.into(),
                mode: ROOT_MODE,
                ..Default::default()
            };
            return Ok(self.status_builder.row(&row).await);
        }
        let mut status = self.status_builder.inode(self.inode(path).await?).await?;
        path.name().clone_into(&mut status.name);
        self.name_unmapped_owner(path, &mut status).await;
        Ok(status)
    }

    /// A volume or bucket keeps its owner's name outside of its inode. The number stays if the caller may not read it.
    async fn name_unmapped_owner(&self, path: &OfsPath, status: &mut FileStatus) {
        let row = status.inode.as_ref().and_then(|inode| inode.row.as_ref());
        if row.is_none_or(|row| row.uid != UNMAPPED) {
            return;
        }
        let (objects, volume) = (self.client.objects(), path.volume());
        let owner = match path.level() {
            Level::Volume => objects
                .info_volume(volume)
                .await
                .ok()
                .map(|it| it.owner_name),
            Level::Bucket => objects
                .bucket_properties(volume, path.bucket())
                .await
                .ok()
                .and_then(|it| it.owner),
            _ => None,
        };
        if let Some(owner) = owner {
            status.owner = owner;
        }
    }

    /// Lists a directory.
    pub async fn list(&self, path: &OfsPath) -> Result<Listing> {
        let dir = self.dir(path).await?;
        Ok(Listing::new(self, path, dir))
    }

    /// Returns a reader for a file, and the file's length in bytes.
    pub async fn open(&self, path: &OfsPath) -> Result<(FileReader, u64)> {
        let status = self.status(path).await?;
        match (status.kind, status.inode) {
            (Kind::File, Some(inode)) if path.is_snapshot_path() => {
                Ok((self.client.data().reader(inode), status.length))
            }
            (Kind::File, _) => {
                // One call recalls buffered writes and returns the map, which stays readable if the file is replaced.
                let key = path.key();
                let (_, reader) = self
                    .client
                    .objects()
                    .read_object(key_name(path, &key))
                    .await?;
                let reader = reader.ok_or(OfsError::IsADirectory)?;
                let length = reader.size();
                Ok((reader, length))
            }
            (Kind::Directory, _) => Err(OfsError::IsADirectory),
            _ => Err(OfsError::NotRegular),
        }
    }

    /// Creates a directory and its missing ancestors, including the volume and the bucket.
    pub async fn mkdirs(&self, path: &OfsPath) -> Result<()> {
        self.mkdirs_with(path, None).await
    }

    /// Like [`mkdirs`](Self::mkdirs), with the permission bits of the innermost directory.
    pub async fn mkdirs_with(&self, path: &OfsPath, mode: Option<NewMode>) -> Result<()> {
        match self.status(path).await {
            Ok(found) if found.is_directory() => return Ok(()),
            Ok(_) => return Err(OfsError::Exists),
            Err(OfsError::NotFound) if path.is_snapshot_path() => return Err(OfsError::ReadOnly),
            Err(OfsError::NotFound) => {}
            Err(error) => return Err(error),
        }
        let mut dir = ROOT;
        for above in path.prefixes() {
            let inode = self
                .directory(dir, &above, mode.filter(|_| above == *path))
                .await?;
            dir = dir_of(&inode)?;
        }
        Ok(())
    }

    /// Renames a file or directory without replacing anything. If `to` is a directory, moves `from` into it.
    ///
    /// A rename of a file to itself fails with [`OfsError::Exists`], like `hadoop fs -mv`. Hadoop's `FileSystem.rename`
    /// succeeds instead, so WebHDFS and the OM's Hadoop RPC handle that case themselves.
    pub async fn rename(&self, from: &OfsPath, to: &OfsPath) -> Result<()> {
        check_rename(from, &to.child(from.name()))?;
        let is_directory = match self.status(to).await {
            Ok(found) if found.is_directory() => true,
            Ok(_) => return Err(OfsError::Exists),
            Err(OfsError::NotFound) => false,
            Err(error) => return Err(error),
        };
        let to = to.with_key(&rename_target(&from.key(), &to.key(), is_directory));
        self.rename_exactly(from, &to, false).await
    }

    /// Gives `from` the name `to`. With `replace`, a file replaces a file, and a directory an empty one, atomically.
    pub async fn rename_exactly(&self, from: &OfsPath, to: &OfsPath, replace: bool) -> Result<()> {
        check_rename(from, to)?;
        if to.is_within(from) {
            return Err(OfsError::Refused("is a subdirectory of itself"));
        }
        let request = RenameRequest {
            from_dir: Some(self.dir(&from.parent()).await?),
            from_name: from.stored_name(),
            to_dir: Some(self.dir(&to.parent()).await?),
            to_name: to.stored_name(),
            no_replace: !replace,
            ..Default::default()
        };
        self.client.namespace().rename(request).await?;
        Ok(())
    }

    /// Removes a file or an empty directory. With `recursive`, also removes the contents of a directory or bucket.
    pub async fn delete(&self, path: &OfsPath, recursive: bool) -> Result<()> {
        if path.is_snapshot_path() {
            return Err(OfsError::ReadOnly);
        }
        let link = match path.level() {
            Level::Bucket => self.link(path).await?,
            _ => None,
        };
        match path.level() {
            Level::Root => return Err(OfsError::Refused("Cannot delete root directory.")),
            Level::Volume if recursive => {
                return Err(OfsError::Refused(
                    "Recursive volume delete using ofs is not supported. \
                     Delete the buckets of the volume, and then the volume with -rmdir.",
                ));
            }
            Level::Bucket if recursive && link.is_none() => self.empty(path).await?,
            Level::Key if recursive => {
                let key = path.key();
                let objects = self.client.objects();
                match objects.delete_tree(key_name(path, &key)).await {
                    // Only the bucket's owner deletes a whole tree at once.
                    Err(error)
                        if error.om_status() == Some(Status::PermissionDenied)
                            && self.status(path).await?.is_directory() =>
                    {
                        Box::pin(self.delete_entries(path)).await?;
                    }
                    outcome => return Ok(outcome?),
                }
            }
            _ => {}
        }
        let inode = match link {
            Some(link) => link,
            None => self.inode(path).await?,
        };
        let InodeRef { dir, name, .. } = location_of(&inode)?.clone();
        let request = UnlinkRequest {
            dir,
            name,
            // The name is removed even if another client has replaced its file meanwhile.
            object_id: 0,
            directory: is_directory(&inode),
            holders: None,
            known_dir: None,
            finished_id: 0,
        };
        self.client.namespace().unlink(request).await?;
        Ok(())
    }

    /// Removes the contents of a bucket. Fails if it has snapshots.
    async fn empty(&self, bucket: &OfsPath) -> Result<()> {
        let objects = self.client.objects();
        objects.check_no_snapshots(snapshots_in(bucket)?).await?;
        Box::pin(self.delete_entries(bucket)).await
    }

    async fn delete_entries(&self, dir: &OfsPath) -> Result<()> {
        let mut entries = self.list(dir).await?;
        loop {
            let page = entries.next_page().await?;
            if page.is_empty() {
                return Ok(());
            }
            for entry in page {
                self.delete(&dir.child(&entry.name), true).await?;
            }
        }
    }

    /// Resolves a regular file, after the mounts have sent their writes to it.
    async fn file(&self, path: &OfsPath) -> Result<Inode> {
        if path.level() == Level::Root {
            return Err(OfsError::IsADirectory);
        }
        let inode = self.resolve(path, false).await?;
        match inode.row.as_ref().map(InodeRow::kind) {
            Some(InodeKind::File) => Ok(inode),
            Some(InodeKind::Directory) => Err(OfsError::IsADirectory),
            _ => Err(OfsError::NotRegular),
        }
    }

    /// Resolves `path` to a directory reference.
    async fn dir(&self, path: &OfsPath) -> Result<DirRef> {
        if path.level() == Level::Root {
            return Ok(ROOT);
        }
        let inode = self.inode(path).await?;
        if !is_directory(&inode) {
            return Err(OfsError::NotADirectory);
        }
        match path.is_snapshot_dir() {
            // `.snapshot` has no entry of its own: the directory in its reference identifies it.
            true => Ok(location_of(&inode)?.dir.unwrap_or(ROOT)),
            false => Ok(dir_of(&inode)?),
        }
    }

    /// Resolves any path except the root. The row may show writes that a mount has not sent yet.
    async fn inode(&self, path: &OfsPath) -> Result<Inode> {
        self.resolve(path, true).await
    }

    async fn resolve(&self, path: &OfsPath, for_stat: bool) -> Result<Inode> {
        let namespace = self.client.namespace();
        if path.level() != Level::Volume {
            self.check_layout(&path.bucket_path()).await?;
        }
        if path.level() == Level::Key && !path.is_snapshot_dir() {
            let key = path.key();
            let objects = self.client.objects();
            let found = match for_stat {
                true => objects.stat_object(key_name(path, &key)).await?.inode,
                false => objects.key_info(key_name(path, &key)).await?.inode,
            };
            let missing = || ClientError::protocol("OM", "key info has no inode");
            return Ok(found.ok_or_else(missing)?);
        }
        let volume = namespace.lookup(ROOT, path.volume().as_bytes()).await?;
        if path.level() == Level::Volume {
            return Ok(volume);
        }
        let bucket = path.bucket().as_bytes();
        let bucket = namespace.lookup_bucket(dir_of(&volume)?, bucket).await?;
        if path.level() == Level::Bucket {
            return Ok(bucket);
        }
        let list = InodeRef {
            dir: Some(snapshots_of(dir_of(&bucket)?)),
            ..Default::default()
        };
        Ok(namespace.get_attr(list).await?)
    }

    /// Returns the inode of the link if `path` is a bucket link.
    async fn link(&self, path: &OfsPath) -> Result<Option<Inode>> {
        let namespace = self.client.namespace();
        let volume = namespace.lookup(ROOT, path.volume().as_bytes()).await?;
        let bucket = path.bucket().as_bytes();
        let found = namespace.lookup(dir_of(&volume)?, bucket).await?;
        Ok(Some(found).filter(|found| !is_directory(found)))
    }

    /// Rejects object-store buckets. A bucket's layout never changes, so success is cached.
    async fn check_layout(&self, bucket: &OfsPath) -> Result<()> {
        if self.checked_buckets.lock().contains(bucket) {
            return Ok(());
        }
        let objects = self.client.objects();
        let info = objects.bucket_properties(bucket.volume(), bucket.bucket());
        if info.await?.bucket_layout() == BucketLayoutProto::ObjectStore {
            return Err(OfsError::Layout {
                bucket: bucket.bucket().to_owned(),
                layout: BucketLayoutProto::ObjectStore.as_str_name(),
            });
        }
        self.checked_buckets.lock().insert(bucket.clone());
        Ok(())
    }

    /// Looks up a directory, and creates it if it is missing.
    async fn directory(&self, dir: DirRef, path: &OfsPath, mode: Option<NewMode>) -> Result<Inode> {
        let (namespace, name) = (self.client.namespace(), path.stored_name());
        let found = match namespace.lookup_bucket(dir, &name).await {
            Err(error) if error.is_not_found() => self.new_directory(dir, path, mode).await?,
            found => found?,
        };
        match is_directory(&found) {
            true => Ok(found),
            false => Err(OfsError::NotADirectory),
        }
    }

    async fn new_directory(
        &self,
        dir: DirRef,
        path: &OfsPath,
        mode: Option<NewMode>,
    ) -> Result<Inode> {
        let caller = self.client.caller();
        let mode = match forced_mode(&path.parent().key()) {
            Some(bits) => Some(NewMode { bits, umask: UMASK }),
            // All users share `.Trash` itself.
            None => mode.filter(|_| path.key() != TRASH),
        };
        let request = CreateRequest {
            dir: Some(dir),
            name: path.stored_name(),
            kind: InodeKind::Directory.into(),
            mode: mode.map_or(0o777, |mode| mode.bits),
            umask: mode.map_or(UMASK, |mode| mode.umask),
            as_key: mode.is_none(),
            uid: caller.uid,
            gid: caller.gid,
            ..Default::default()
        };
        let created = self.client.namespace().create(request).await?.inode;
        let missing = || ClientError::protocol("OM", "Create response has no inode");
        Ok(created.ok_or_else(missing)?)
    }
}

fn check_rename(from: &OfsPath, to: &OfsPath) -> Result<()> {
    if !from.same_bucket(to) {
        return Err(OfsError::OtherBucket);
    }
    if from.is_snapshot_path() || to.is_snapshot_path() {
        return Err(OfsError::ReadOnly);
    }
    Ok(())
}

/// Runs lookups in the user database on a blocking thread.
async fn with_user_database<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| ClientError::unavailable("user database", error.to_string()).into())
}

fn is_directory(inode: &Inode) -> bool {
    let kind = inode.row.as_ref().map(|row| row.kind());
    kind == Some(InodeKind::Directory)
}

fn key_name<'a>(path: &'a OfsPath, key: &'a str) -> KeyName<'a> {
    KeyName {
        volume: path.volume(),
        bucket: path.bucket(),
        key,
    }
}

fn snapshots_in(path: &OfsPath) -> Result<BucketName<'_>> {
    match path.level() {
        Level::Bucket => Ok(BucketName {
            volume: path.volume(),
            bucket: path.bucket(),
        }),
        _ => Err(OfsError::Refused("Snapshots are taken of buckets")),
    }
}

/// Returns the bucket name for a user's `/tmp`. The 32 hex digits are a valid name for any user.
fn tmp_bucket_of(user: &str) -> String {
    hex::encode(Md5::digest(user.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_of_tmp_is_the_digest_of_the_user() {
        assert_eq!(tmp_bucket_of("root"), "63a9f0ea7bb98050796b649e85481845");
    }
}
