//! Creates, removes and renames entries in object-store buckets.

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use ozone_client::objects::{ListRequest, S3Key};

use crate::cache::alias::KernelView;
use crate::cache::attr::AttrReply;
use crate::cache::handles::open::Opened;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::writer::ObjectWriter;
use crate::objects::{Kind, Node, ObjectPath};
use crate::vfs::arguments::{NewNode, Target};
use crate::vfs::object::upload::EMPTY_DIGEST;
use crate::vfs::object::{ObjectTree, check_writable, is_valid_name};
use crate::vfs::tree::Tree;
use crate::wire::{InodeKind, RenameRequest};

/// Validates a new name and returns its path.
fn new_path(dir: &ObjectPath, name: &[u8]) -> Result<ObjectPath> {
    let name = std::str::from_utf8(name).map_err(|_| Errno::EILSEQ)?;
    let location = dir.child(name);
    check_writable(&location)?;
    match is_valid_name(name) {
        true => Ok(location),
        false => Err(Errno::EINVAL.into()),
    }
}

/// Returns the path of a name to remove or rename. A name that is not UTF-8 cannot exist.
fn existing_path(dir: &ObjectPath, name: &[u8]) -> Result<ObjectPath> {
    let name = std::str::from_utf8(name).map_err(|_| Errno::ENOENT)?;
    let location = dir.child(name);
    check_writable(&location)?;
    Ok(location)
}

impl ObjectTree {
    /// Creates an empty object or a directory marker. Fails with EPERM for other file types.
    pub(super) async fn object_create_node(
        &self,
        caller: &Caller,
        dir: &ObjectPath,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        let location = new_path(dir, name)?;
        let key = match node.kind {
            InodeKind::Directory => location.prefix(),
            InodeKind::File => location.path.clone(),
            _ => return Err(Errno::EPERM.into()),
        };
        if self.object_at(caller, &location).await?.is_some() {
            return Err(Errno::EEXIST.into());
        }
        let objects = self.callers.objects(caller).await;
        let mut upload = objects.upload(location.named(&key), None);
        upload.set_mode(node.mode);
        let empty = S3Key {
            etag: Some(EMPTY_DIGEST.to_owned()),
            if_absent: true,
            ..Default::default()
        };
        upload.put(empty).await?;
        let created = self
            .object_at(caller, &location)
            .await?
            .ok_or(Errno::ENOENT)?;
        Ok(self.attr_reply(&self.objects.insert(created)))
    }

    /// Implements `Vfs::create`. A new file appears in the bucket when it is closed.
    pub(super) async fn object_create(
        &self,
        caller: &Caller,
        dir: &ObjectPath,
        name: &[u8],
        (mode, flags): (u32, i32),
    ) -> Result<(AttrReply, Opened)> {
        let location = new_path(dir, name)?;
        let exclusive = flags & libc::O_EXCL != 0;
        let node = match self.object_at(caller, &location).await? {
            Some(_) if exclusive => return Err(Errno::EEXIST.into()),
            Some(node) => node,
            None => {
                let ino = self.objects.unpublished_ino();
                let objects = self.callers.objects(caller).await;
                let mut upload = objects.upload(location.key(), None);
                upload.set_mode(mode);
                self.upload_quotas
                    .reserve(&location, &mut upload, 0)
                    .await?;
                let writer =
                    ObjectWriter::new(caller, location.clone(), ino, mode, upload, exclusive);
                writer.owners.add(caller.pid).await;
                return Ok(self.created(Arc::new(writer)));
            }
        };
        let node = self.objects.insert(node);
        match self.object_open(caller, node.ino, flags).await {
            Ok(opened) => Ok((self.attr_reply(&node), opened)),
            Err(error) => {
                // The kernel does not receive this entry, so it sends no FORGET.
                self.objects.forget(node.ino, 1);
                Err(error)
            }
        }
    }

    fn created(&self, writer: Arc<ObjectWriter>) -> (AttrReply, Opened) {
        writer.record_size(0, self.clock.wall_ns());
        self.objects.begin(&writer);
        let kind = Kind::Unpublished(writer.clone());
        let node = Node::new(writer.location.clone(), kind, writer.row(), writer.ino);
        let node = self.objects.insert(node);
        (self.attr_reply(&node), self.opened_to_write(writer))
    }

    pub(super) async fn object_unlink(
        &self,
        caller: &Caller,
        dir: &ObjectPath,
        name: &[u8],
    ) -> Result<()> {
        let location = existing_path(dir, name)?;
        let writer = self.objects.writer(&location);
        if let Some(writer) = &writer {
            self.check_uploader(caller, writer.caller.uid)?;
            self.unlink_upload(writer).await;
        }
        let objects = self.callers.objects(caller).await;
        match objects.delete_object(location.key(), None).await {
            // The file was never published.
            Err(error) if error.is_not_found() && writer.is_some() => {}
            deleted => deleted?,
        }
        self.objects.removed_from(dir.directory_ino());
        Ok(())
    }

    /// Removes an empty directory. Without a marker, there is no key to delete.
    pub(super) async fn object_rmdir(
        &self,
        caller: &Caller,
        dir: &ObjectPath,
        name: &[u8],
    ) -> Result<()> {
        let location = existing_path(dir, name)?;
        let objects = self.callers.objects(caller).await;
        let inside = ListRequest {
            prefix: location.prefix(),
            limit: 2,
            ..Default::default()
        };
        let (volume, bucket) = (&location.bucket.volume, &location.bucket.name);
        let found = objects.list_objects(volume, bucket, &inside).await?.objects;
        let marker = location.prefix();
        let others = found.iter().any(|object| object.key() != marker);
        if others || self.objects.is_written_below(&location) {
            return Err(Errno::ENOTEMPTY.into());
        }
        if !found.is_empty() {
            objects.delete_object(location.named(&marker), None).await?;
        } else if self.objects.emptied(&location).is_none() {
            let exists = self.published_object(caller, &location).await?.is_some();
            return Err(match exists {
                true => Errno::ENOTDIR.into(),
                false => Errno::ENOENT.into(),
            });
        }
        self.objects.removed(location.directory_ino());
        self.objects.removed_from(dir.directory_ino());
        Ok(())
    }

    /// Renames a file atomically within its bucket. Fails with EXDEV for a directory, which may consist of many keys.
    pub(super) async fn object_rename(
        &self,
        caller: &Caller,
        (from_dir, from_name): (&ObjectPath, &[u8]),
        (to_dir, to_name): (&ObjectPath, &[u8]),
        target: Target,
    ) -> Result<()> {
        let (from, to) = (
            existing_path(from_dir, from_name)?,
            new_path(to_dir, to_name)?,
        );
        if from.bucket != to.bucket {
            return Err(Errno::EXDEV.into());
        }
        if let Some(writer) = self.objects.writer(&from) {
            tracing::debug!(
                key = writer.location.path,
                "cannot rename an object during its upload"
            );
            return Err(Errno::EBUSY.into());
        }
        if let Some(writer) = self.objects.writer(&to) {
            self.check_uploader(caller, writer.caller.uid)?;
        }
        match self.object_at(caller, &from).await? {
            None => return Err(Errno::ENOENT.into()),
            Some(node) if node.is_directory() => return Err(Errno::EXDEV.into()),
            Some(_) => {}
        }
        let request = RenameRequest {
            from_dir: Some(from.bucket.root),
            from_name: Bytes::from(from.path.clone()),
            to_dir: Some(to.bucket.root),
            to_name: Bytes::from(to.path.clone()),
            no_replace: target == Target::NoReplace,
            exchange: target == Target::Exchange,
            whiteout: false,
            holders: None,
        };
        let moved = self
            .requests
            .drain_and_call(caller, |ns| {
                let request = request.clone();
                async move { ns.rename(request).await }
            })
            .await?;
        for id in [moved.object_id, moved.replaced_id] {
            // The kernel caches no entries here, so a rename by this mount needs no alias.
            self.kernel_view(to.file_ino(id, false), |file| *file = KernelView::default());
        }
        if let Some(writer) = self.objects.writer(&to) {
            self.unlink_upload(&writer).await;
        }
        self.objects.removed_from(from_dir.directory_ino());
        Ok(())
    }
}
