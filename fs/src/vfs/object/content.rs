//! Open files. Their changes go to a [`Draft`], which all handles of this mount see. Other clients see the old object
//! until the draft is [published](super::publish).

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use ozone_client::FileReader;
use ozone_client::objects::{Draft, S3Key};

use crate::cache::handles::open::Opened;
use crate::cache::write_buffer::request::Write;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::node::{Content, Edit, Node, Writer};
use crate::objects::{FileHandle, Handle};
use crate::vfs::object::{ObjectTree, check_writable};
use crate::wire::{self, SetAttrRequest};

impl ObjectTree {
    pub(super) async fn object_open(
        &self,
        caller: &Caller,
        node: &Arc<Node>,
        content: &mut Content,
        flags: i32,
    ) -> Result<Opened> {
        if node.is_directory() {
            return Err(Errno::EISDIR.into());
        }
        let (location, access) = (node.location(), flags & libc::O_ACCMODE);
        // Replacing a file needs no right to read it.
        let needs_content = access != libc::O_WRONLY || flags & libc::O_APPEND != 0;
        let mut writer = None;
        if access != libc::O_RDONLY {
            check_writable(&location)?;
            let new = Arc::new(Writer::new(caller.uid, needs_content));
            new.owners.add(caller.pid).await;
            writer = Some(new);
        }
        // The rights on the old object decide about readers.
        if writer.is_some() || node.object().is_none() {
            self.check_editor(caller, content)?;
        }
        let is_editor = content
            .edit
            .as_ref()
            .is_some_and(|edit| edit.caller.uid == caller.uid);
        if !is_editor && needs_content {
            self.pin(caller, node, content).await?;
        }
        content.handles += 1;
        content.writers.extend(writer.clone());
        Ok(Opened {
            direct: writer.is_some(),
            handle: self.objects.open(Handle::File(FileHandle {
                node: node.clone(),
                caller: *caller,
                writer,
            })),
            keep_cache: location.is_in_snapshots(),
        })
    }

    /// Opens the file's object at the OM, which then keeps its content even if the key is replaced or deleted.
    async fn pin(&self, caller: &Caller, node: &Node, content: &mut Content) -> Result<()> {
        let Some(object) = node.object() else {
            return Ok(());
        };
        // With ACLs, only the session that has a replaced object open may fetch its extents.
        let data = self
            .sessions
            .client()
            .data()
            .with(self.sessions.namespace().clone());
        if node.location().is_in_snapshots() {
            let found = wire::Inode {
                r#ref: Some(object),
                row: Some(node.row()),
                ..Default::default()
            };
            content.reader.get_or_insert_with(|| data.reader(found));
            return Ok(());
        }
        let (session, id) = (self.sessions.ensure_open().await?, object.object_id);
        if !content.pinned.contains(&id) {
            content.pinned.push(id);
            self.objects.add_open(id);
        }
        self.releases.wait_direct(id).await;
        session.track_open(id);
        let number = session.id();
        let opened = self.callers.call_as(caller, |ns| {
            let object = object.clone();
            async move { ns.open(object, number, false).await }
        });
        match opened.await {
            Ok(found) => {
                self.objects
                    .nodes
                    .refresh(node, found.row.clone().unwrap_or_default());
                content.reader.get_or_insert_with(|| data.reader(found));
                Ok(())
            }
            Err(error) => {
                if content.handles == 0 {
                    self.unpin(content).await;
                }
                Err(error)
            }
        }
    }

    pub(super) async fn unpin(&self, content: &mut Content) {
        content.reader = None;
        let mut closed = std::mem::take(&mut content.pinned);
        closed.retain(|id| self.objects.remove_open(*id));
        if closed.is_empty() {
            return;
        }
        let session = self.sessions.current();
        for id in &closed {
            session.track_close(*id);
        }
        // If this fails, the next announcement of open files corrects the OM.
        if let Err(error) = self
            .sessions
            .namespace()
            .release(session.id(), closed)
            .await
        {
            tracing::warn!(%error, "a closed object is still held open by the OM");
        }
    }

    /// Returns a reader of the published content, unless that is empty.
    pub(super) async fn reader(
        &self,
        caller: &Caller,
        node: &Node,
        content: &mut Content,
    ) -> Result<Option<FileReader>> {
        if content.reader.is_some() || node.attr().size == 0 {
            return Ok(content.reader.clone());
        }
        self.pin(caller, node, content).await?;
        Ok(Some(content.reader.clone().ok_or(Errno::ESTALE)?))
    }

    /// Lets the handles of a file keep its content if it loses its key. Otherwise they get ESTALE then.
    pub(super) async fn keep_content(&self, caller: &Caller, node: &Node, content: &mut Content) {
        if content.handles > 0
            && content.edit.is_none()
            && let Err(error) = self.reader(caller, node, content).await
        {
            tracing::debug!(key = node.location().path, %error, "cannot keep an object open");
        }
    }

    pub(super) async fn object_read(
        &self,
        file: &FileHandle,
        offset: u64,
        len: usize,
    ) -> Result<Bytes> {
        let mut content = file.node.lock().await;
        file.check_no_loss()?;
        if let Some(edit) = &mut content.edit {
            let read = Box::pin(edit.draft.read(offset, len));
            let read = file.node.transfer.run(edit.caller.uid, read).await;
            content.catch_up(&file.node.transfer).await;
            return Ok(read?);
        }
        let Some(reader) = Box::pin(self.reader(&file.caller, &file.node, &mut content)).await?
        else {
            return Ok(Bytes::new());
        };
        drop(content);
        let expected = reader.size().saturating_sub(offset).min(len as u64);
        let data = reader.read(offset, len).await?;
        // The kernel would pad a short read with zeros.
        match data.len() as u64 == expected {
            true => Ok(data),
            false => Err(Errno::EIO.into()),
        }
    }

    /// Returns the file's changes, with quota for `size` bytes. New changes begin with the published content, unless
    /// `size` is zero.
    pub(super) async fn edit<'c>(
        &self,
        caller: &Caller,
        node: &Arc<Node>,
        content: &'c mut Content,
        size: u64,
    ) -> Result<&'c mut Edit> {
        self.check_editor(caller, content)?;
        let (location, has_name) = (node.location(), !node.transfer.is_unlinked());
        let is_new = content.edit.is_none();
        if is_new {
            content.edit = Some(Box::pin(self.new_edit(caller, node, content, size > 0)).await?);
        }
        // Truncating a file takes no quota, and neither does an unlinked file.
        let takes_quota = has_name && (size > 0 || (is_new && node.object().is_none()));
        if let Some(edit) = content.edit.as_mut().filter(|_| takes_quota) {
            let reserved = self
                .upload_quotas
                .reserve(&location, edit.draft.upload(), size)
                .await;
            if reserved.is_err() && is_new {
                content.edit = None;
            }
            reserved?;
        }
        let edit = content.edit.as_deref_mut().ok_or(Errno::EIO)?;
        if is_new {
            self.objects
                .nodes
                .begin_draft(node, edit.session.clone(), has_name);
        }
        Ok(edit)
    }

    async fn new_edit(
        &self,
        caller: &Caller,
        node: &Node,
        content: &mut Content,
        keeps_content: bool,
    ) -> Result<Box<Edit>> {
        let encryption = node.row().encryption;
        if encryption.as_ref().is_some_and(|it| it.is_customer()) {
            return Err(Errno::ENOKEY.into());
        }
        let objects = self.callers.objects(caller).await;
        let objects = objects.encrypting_like(encryption.as_deref());
        let (mut base, mut key) = (None, S3Key::default());
        if keeps_content {
            base = self.reader(caller, node, content).await?;
            key = S3Key::with_metadata_of(&node.row());
        }
        let mut upload = objects.upload(node.location().key(), None);
        upload.set_mode(node.attr().mode);
        if !self.leases.alive() {
            // New work must not begin in a session whose eviction the mount has yet to notice.
            self.sessions.probe().await;
        }
        let session = self.sessions.ensure_open().await?;
        upload.set_session(session.clone());
        Ok(Box::new(Edit {
            draft: Draft::new(upload, base),
            session,
            caller: *caller,
            key,
            attributes: SetAttrRequest::default(),
        }))
    }

    pub(super) async fn object_write(
        &self,
        caller: &Caller,
        write: Write,
        data: Bytes,
    ) -> Result<()> {
        let file = self.objects.file(write.handle)?;
        let (node, writer) = (&file.node, file.writer.as_ref().ok_or(Errno::EBADF)?);
        let mut content = node.lock().await;
        writer.check()?;
        // Under the lock, so that a later write cannot overtake this one.
        writer.owners.add_writer(caller.pid, write.lock_owner).await;
        let size = node.attr().size;
        let offset = if write.append { size } else { write.offset };
        let size = size.max(offset.saturating_add(data.len() as u64));
        let edit = self.edit(&file.caller, node, &mut content, size).await?;
        let written = node
            .transfer
            .run(edit.caller.uid, Box::pin(edit.draft.write(offset, data)))
            .await;
        node.record_write(edit, self.clock.wall_ns());
        content.catch_up(&node.transfer).await;
        written.map_err(|error| self.lose(node, &mut content, error.into()))?;
        if write.durable {
            Box::pin(self.publish(node, &mut content)).await?;
            Box::pin(self.keep_content(&file.caller, node, &mut content)).await;
        }
        Ok(())
    }

    /// Changes the size of a file to `resize` of the present one. Publishes that at once unless a handle will.
    pub(super) async fn object_resize(
        &self,
        caller: &Caller,
        node: &Arc<Node>,
        content: &mut Content,
        resize: impl FnOnce(u64) -> u64,
    ) -> Result<()> {
        if node.is_directory() {
            return Err(Errno::EISDIR.into());
        }
        // A new draft would lack the lost writes, and the release would publish it.
        if let Some(newest) = content.writers.last() {
            newest.check()?;
        }
        let size = resize(node.attr().size);
        // Truncating an empty file still updates its time.
        if size > 0 && size == node.attr().size {
            return Ok(());
        }
        for writer in &content.writers {
            self.check_user(caller, writer.uid)?;
            writer.owners.add(caller.pid).await;
        }
        let outcome = self.set_size(caller, node, content, size).await;
        if content.handles == 0 {
            self.unpin(content).await;
        }
        outcome
    }

    async fn set_size(
        &self,
        caller: &Caller,
        node: &Arc<Node>,
        content: &mut Content,
        size: u64,
    ) -> Result<()> {
        let edit = self.edit(caller, node, content, size).await?;
        let resize = Box::pin(edit.draft.resize(size));
        let resized = node.transfer.run(edit.caller.uid, resize).await;
        node.record_write(edit, self.clock.wall_ns());
        content.catch_up(&node.transfer).await;
        resized.map_err(|error| self.lose(node, content, error.into()))?;
        if content.writers.is_empty() {
            Box::pin(self.publish(node, content)).await?;
        }
        Ok(())
    }
}
