//! Creates and removes entries in object-store buckets.

use std::sync::Arc;

use nix::errno::Errno;
use nix::libc;
use ozone_client::objects::{Draft, KeyName, ListRequest, S3Key};
use tokio::sync::MutexGuard;

use crate::cache::attr::AttrReply;
use crate::cache::handles::open::Opened;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::ObjectPath;
use crate::objects::node::{Content, Entry, Node};
use crate::objects::transfer::Pass;
use crate::vfs::arguments::NewNode;
use crate::vfs::manage_snapshots;
use crate::vfs::object::{ObjectTree, check_writable, is_valid_name};
use crate::wire::{InodeKind, InodeRow, SetAttrRequest};

/// Keeps an open file from being published.
pub(super) enum Held<'n> {
    Content(MutexGuard<'n, Content>),
    /// A transfer has the content.
    Pass {
        _pass: Pass<'n>,
    },
}

/// Validates a new name and returns its path.
pub(super) fn new_path(dir: &ObjectPath, name: &[u8]) -> Result<ObjectPath> {
    let name = std::str::from_utf8(name).map_err(|_| Errno::EILSEQ)?;
    let location = dir.child(name);
    check_writable(&location)?;
    match is_valid_name(name) {
        true => Ok(location),
        false => Err(Errno::EINVAL.into()),
    }
}

/// Returns the path of a name to remove or rename. A name that is not UTF-8 cannot exist.
pub(super) fn existing_path(dir: &ObjectPath, name: &[u8]) -> Result<ObjectPath> {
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
        if dir.manages_snapshots() {
            manage_snapshots::create(&self.callers, caller, &dir.bucket, name, node.kind).await?;
            let root = self.directory_at(&dir.child(&String::from_utf8_lossy(name)), None);
            return Ok(self.attr_reply(&self.objects.nodes.insert(root)));
        }
        let location = new_path(dir, name)?;
        let key = match node.kind {
            InodeKind::Directory => location.prefix(),
            InodeKind::File => location.path.clone(),
            _ => return Err(Errno::EPERM.into()),
        };
        if self.entry_at(caller, &location).await?.is_some() {
            return Err(Errno::EEXIST.into());
        }
        self.put_empty(caller, location.named(&key), node.mode)
            .await?;
        let created = self
            .node_at(caller, &location)
            .await?
            .ok_or(Errno::ENOENT)?;
        Ok(self.attr_reply(&created))
    }

    /// Fails with EEXIST if the key exists.
    async fn put_empty(&self, caller: &Caller, key: KeyName<'_>, mode: u32) -> Result<()> {
        let objects = self.callers.objects(caller).await;
        let mut upload = objects.upload(key, None);
        upload.set_mode(mode);
        let empty = S3Key {
            if_absent: true,
            ..Default::default()
        };
        Draft::new(upload, None).put(&empty, Vec::new()).await?;
        Ok(())
    }

    /// Finds or creates the marker that stores the attributes of a directory. Extends `request`, so that a new marker
    /// gets the owner, group and mode that the directory has shown. Only that owner and root may create one.
    pub(super) async fn ensure_marker(
        &self,
        caller: &Caller,
        node: &Arc<Node>,
        request: &mut SetAttrRequest,
    ) -> Result<()> {
        let location = node.location();
        let mut found = self
            .entry_at(caller, &location)
            .await?
            .ok_or(Errno::ENOENT)?;
        if found.object.is_none() {
            let (uid, gid, mode) = (found.row.uid, found.row.gid, found.row.mode);
            if caller.uid != 0 && caller.uid != uid {
                return Err(Errno::EPERM.into());
            }
            let key = location.prefix();
            match self.put_empty(caller, location.named(&key), mode).await {
                Err(error) if error.is(Errno::EEXIST) => {}
                outcome => outcome?,
            }
            found = self
                .entry_at(caller, &location)
                .await?
                .ok_or(Errno::ENOENT)?;
            request.uid = request.uid.or((uid != found.row.uid).then_some(uid));
            request.gid = request.gid.or((gid != found.row.gid).then_some(gid));
            request.mode = request.mode.or((mode != found.row.mode).then_some(mode));
        }
        if !found.is_directory() {
            return Err(Errno::ESTALE.into());
        }
        self.objects.nodes.set_marker(node, found);
        Ok(())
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
        let found = self.node_at(caller, &location).await?;
        let exists = found.is_some();
        let node = found.unwrap_or_else(|| self.new_file(caller, location, mode));
        let opened = self.open_created(caller, &node, exists, flags).await;
        // The kernel does not receive the entry of a failed call, so it sends no FORGET.
        let opened = opened.inspect_err(|_| self.objects.nodes.forget(node.ino, 1))?;
        Ok((self.attr_reply(&node), opened))
    }

    fn new_file(&self, caller: &Caller, location: ObjectPath, mode: u32) -> Arc<Node> {
        let now = self.clock.wall_ns();
        let row = InodeRow {
            kind: InodeKind::File.into(),
            mode,
            uid: caller.uid,
            gid: caller.gid,
            nlink: 1,
            atime_ns: now,
            btime_ns: now,
            ctime_ns: now,
            mtime_ns: now,
            ..Default::default()
        };
        self.objects.nodes.insert(Entry {
            location,
            row,
            object: None,
        })
    }

    async fn open_created(
        &self,
        caller: &Caller,
        node: &Arc<Node>,
        exists: bool,
        flags: i32,
    ) -> Result<Opened> {
        let exclusive = flags & libc::O_EXCL != 0;
        if exists && exclusive {
            return Err(Errno::EEXIST.into());
        }
        let mut content = node.lock().await;
        if !exists {
            self.edit(caller, node, &mut content, 0)
                .await?
                .key
                .if_absent = exclusive;
            // Even a read-only handle has to publish the file.
            let flags = match flags & libc::O_ACCMODE {
                libc::O_RDONLY => libc::O_RDWR,
                _ => flags,
            };
            return self.object_open(caller, node, &mut content, flags).await;
        }
        let opened = self.object_open(caller, node, &mut content, flags).await?;
        if flags & libc::O_TRUNC != 0
            && let Err(error) = self.object_resize(caller, node, &mut content, |_| 0).await
        {
            drop(content);
            self.object_release(opened.handle).await?;
            return Err(error);
        }
        Ok(opened)
    }

    /// Keeps open files from being published while their keys change, and from losing their content. Waits for the
    /// transfer of a file only if it `needs_content`.
    pub(super) async fn lock_files<'n>(
        &self,
        caller: &Caller,
        files: &'n [Arc<Node>],
        needs_content: impl Fn(&Node) -> bool,
    ) -> Result<Vec<(&'n Arc<Node>, Held<'n>)>> {
        let mut locked = Vec::new();
        for node in files.iter().filter(|it| !it.transfer.is_unlinked()) {
            let (editor, mut held) = tokio::select! {
                biased;
                content = node.lock() => (None, Held::Content(content)),
                (editor, pass) = node.transfer.pass(), if !needs_content(node) => {
                    (Some(editor), Held::Pass { _pass: pass })
                }
            };
            if node.transfer.is_unlinked() {
                continue;
            }
            editor.map_or(Ok(()), |uid| self.check_user(caller, uid))?;
            if let Held::Content(content) = &mut held {
                self.check_editor(caller, content)?;
                self.keep_content(caller, node, content).await;
            }
            locked.push((node, held));
        }
        Ok(locked)
    }

    /// Records that an open file has lost its name. The holder of its content frees the quota of its draft.
    pub(super) async fn unlink_open(&self, node: &Node, held: &mut Held<'_>) {
        self.objects.nodes.unlink(node);
        node.transfer.record_unlink();
        if let Held::Content(content) = held {
            content.catch_up(&node.transfer).await;
        }
    }

    pub(super) fn has_drafts(&self, dir: &ObjectPath) -> bool {
        !self
            .objects
            .nodes
            .drafts(dir.bucket.root.bucket_id, &dir.prefix())
            .is_empty()
    }

    pub(super) async fn object_unlink(
        &self,
        caller: &Caller,
        dir: &ObjectPath,
        name: &[u8],
    ) -> Result<()> {
        let location = existing_path(dir, name)?;
        let open = self.objects.open_files(|it| *it == location);
        let mut locked = self.lock_files(caller, &open, |_| false).await?;
        // A file that was never published needs no delete marker.
        if self.objects.nodes.draft_at(&location).is_none()
            || self.entry_at(caller, &location).await?.is_some()
        {
            let objects = self.callers.objects(caller).await;
            objects.delete_key(location.key()).await?;
        }
        for (node, held) in &mut locked {
            self.unlink_open(node, held).await;
        }
        self.objects.nodes.record_removal(&location);
        Ok(())
    }

    /// Removes an empty directory. Without a marker, there is no key to delete.
    pub(super) async fn object_rmdir(
        &self,
        caller: &Caller,
        dir: &ObjectPath,
        name: &[u8],
    ) -> Result<()> {
        if dir.manages_snapshots() {
            return manage_snapshots::delete(&self.callers, caller, &dir.bucket, name).await;
        }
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
        if others || self.has_drafts(&location) {
            return Err(Errno::ENOTEMPTY.into());
        }
        if !found.is_empty() {
            objects.delete_key(location.named(&marker)).await?;
        } else if self.objects.nodes.emptied(&location).is_none() {
            let exists = self.entry_at(caller, &location).await?.is_some();
            return Err(match exists {
                true => Errno::ENOTDIR.into(),
                false => Errno::ENOENT.into(),
            });
        }
        self.objects.nodes.record_removal(&location);
        Ok(())
    }
}
