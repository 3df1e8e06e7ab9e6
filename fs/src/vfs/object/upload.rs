//! Files that are open for writing: sequential uploads that replace the object atomically when they are published.
//! Until then, other clients see the old object. Any close by one of the handle's [owners](crate::objects::owners)
//! publishes the upload, because the kernel does not report which close is the last. fsync and the release of the
//! handle always publish.
//!
//! Appending to an existing object first copies its content into the upload.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use md5::{Digest, Md5};
use nix::errno::Errno;
use nix::libc;
use ozone_client::objects::{S3Key, Upload};

use crate::cache::handles::open::Opened;
use crate::cache::write_buffer::request::Write;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::objects::writer::{ObjectWriter, State};
use crate::objects::{Handle, Kind, Node};
use crate::vfs::object::ObjectTree;
use crate::wire::{self, InodeRow, SetAttrRequest};

/// Bytes per read when an object is copied.
const COPY_SIZE: usize = 1 << 20;
/// The MD5 of empty content.
pub(crate) const EMPTY_DIGEST: &str = "d41d8cd98f00b204e9800998ecf8427e";

impl ObjectTree {
    pub(super) async fn open_to_write(
        &self,
        caller: &Caller,
        node: &Node,
        flags: i32,
    ) -> Result<Opened> {
        let (location, ino) = (node.location.clone(), node.ino);
        let found = match &node.kind {
            Kind::File(found) => found.clone(),
            // Another handle is writing the file, and may have published it by now.
            _ => match self
                .published_object(caller, &location)
                .await?
                .map(|node| node.kind)
            {
                Some(Kind::File(found)) => found,
                _ => return Err(Errno::EBUSY.into()),
            },
        };
        let row = found.row.clone().unwrap_or_default();
        let state = State::Untouched(found);
        let writer = Arc::new(ObjectWriter::with(caller, location, ino, (row, state)));
        writer.owners.add(caller.pid).await;
        if flags & libc::O_TRUNC != 0 {
            self.restart_upload(&writer).await;
        }
        Ok(self.opened_to_write(writer))
    }

    pub(super) fn opened_to_write(&self, writer: Arc<ObjectWriter>) -> Opened {
        self.object_opened(Handle::Writing(writer), false)
    }

    /// Truncates the file by starting an empty upload.
    async fn restart_upload(&self, writer: &Arc<ObjectWriter>) {
        match &mut *writer.state.lock().await {
            State::Uploading(upload, digest) => {
                upload.truncate();
                digest.reset();
            }
            state => *state = State::Uploading(Box::new(self.upload_of(writer).await), Md5::new()),
        }
        writer.record_size(0, self.clock.wall_ns());
        self.objects.begin(writer);
    }

    async fn upload_of(&self, writer: &ObjectWriter) -> Upload {
        let objects = self.callers.objects(&writer.caller).await;
        let mut upload = objects.upload(writer.location.key(), None);
        upload.set_mode(writer.row().mode);
        upload
    }

    /// Prevents publishing, because the name was removed or replaced, and frees the quota.
    pub(super) async fn unlink_upload(&self, writer: &Arc<ObjectWriter>) {
        writer.unlinked.store(true, Ordering::Relaxed);
        self.objects.end(writer);
        // Otherwise the next write frees it, or the close.
        if let Ok(State::Uploading(upload, _)) = writer.state.try_lock().as_deref_mut() {
            upload.release().await;
        }
    }

    /// Starts an upload with a copy of the object's content, for an append up to `end`.
    async fn upload_copy(
        &self,
        writer: &ObjectWriter,
        found: wire::Inode,
        end: u64,
    ) -> Result<(Upload, Md5)> {
        let size = found.row.as_ref().map_or(0, |row| row.size);
        let (mut upload, mut digest) = (self.upload_of(writer).await, Md5::new());
        self.upload_quotas
            .reserve_for(writer, &mut upload, end)
            .await?;
        let reader = self.sessions.client().data().reader(found);
        while upload.size() < size {
            let data = super::read(&reader, size, upload.size(), COPY_SIZE).await?;
            digest.update(&data);
            upload.write(data).await?;
        }
        Ok((upload, digest))
    }

    pub(super) async fn object_write(
        &self,
        caller: &Caller,
        write: Write,
        data: Bytes,
    ) -> Result<()> {
        let handle = self.objects.handle(write.handle)?;
        let Handle::Writing(writer) = &*handle else {
            return Err(Errno::EBADF.into());
        };
        let mut state = writer.state.lock().await;
        // Under the lock, so that a later write cannot overtake this one.
        writer.owners.add_writer(caller.pid, write.lock_owner).await;
        let existing = match &*state {
            State::Uploading(..) => None,
            State::Untouched(found) => Some(Some((**found).clone())),
            State::Published => Some(None),
            State::Lost(error) => return Err(error.clone()),
        };
        let end = write.offset.saturating_add(data.len() as u64);
        if let Some(found) = existing {
            *state = self.begin_append(writer, found, write.offset..end).await?;
            self.objects.begin(writer);
        }
        let State::Uploading(upload, digest) = &mut *state else {
            return Err(Errno::EIO.into());
        };
        if upload.size() != write.offset {
            return Err(Errno::EOPNOTSUPP.into());
        }
        self.upload_quotas.reserve_for(writer, upload, end).await?;
        digest.update(&data);
        if let Err(error) = upload.write(data).await {
            let error = FsError::from(error);
            *state = State::Lost(error.clone());
            self.objects.end(writer);
            return Err(error);
        }
        writer.record_size(upload.size(), self.clock.wall_ns());
        Ok(())
    }

    /// Starts an append to `found`, or else to the published object. Fails with EOPNOTSUPP unless `range` starts at its
    /// end.
    async fn begin_append(
        &self,
        writer: &ObjectWriter,
        found: Option<wire::Inode>,
        range: Range<u64>,
    ) -> Result<State> {
        let found = match found {
            Some(found) => found,
            None => {
                let existing = self
                    .published_object(&writer.caller, &writer.location)
                    .await?;
                match existing.map(|node| node.kind) {
                    Some(Kind::File(found)) => *found,
                    _ => return Err(Errno::ESTALE.into()),
                }
            }
        };
        if found.row.as_ref().map_or(0, |row| row.size) != range.start {
            return Err(Errno::EOPNOTSUPP.into());
        }
        let (upload, digest) = self.upload_copy(writer, found, range.end).await?;
        Ok(State::Uploading(Box::new(upload), digest))
    }

    /// Commits the upload as the object. Idempotent.
    pub(super) async fn publish(&self, writer: &Arc<ObjectWriter>) -> Result<()> {
        self.publish_if(writer, |_| true).await
    }

    /// Like [`publish`](Self::publish), if the upload `is_ready`. No write comes between the test and the commit.
    pub(super) async fn publish_if(
        &self,
        writer: &Arc<ObjectWriter>,
        is_ready: fn(&Upload) -> bool,
    ) -> Result<()> {
        let mut state = writer.state.lock().await;
        match &*state {
            State::Uploading(upload, _) if is_ready(upload) => {}
            State::Lost(error) => return Err(error.clone()),
            State::Uploading(..) | State::Untouched(_) | State::Published => return Ok(()),
        }
        let State::Uploading(upload, digest) = std::mem::replace(&mut *state, State::Published)
        else {
            return Ok(());
        };
        if writer.unlinked.load(Ordering::Relaxed) {
            return Ok(());
        }
        let digest = digest.finalize();
        let key = S3Key {
            etag: Some(hex::encode(digest)),
            if_absent: writer.exclusive.swap(false, Ordering::Relaxed),
            ..Default::default()
        };
        let put = upload.put(key).await.map_err(FsError::from);
        self.objects.end(writer);
        if let Err(error) = put {
            *state = State::Lost(error.clone());
            return Err(error);
        }
        self.apply_deferred_attrs(writer).await
    }

    /// Applies the attribute changes that were deferred during the upload.
    async fn apply_deferred_attrs(&self, writer: &ObjectWriter) -> Result<()> {
        let changes = std::mem::take(&mut *writer.changes.lock());
        if changes == SetAttrRequest::default() {
            return Ok(());
        }
        let existing = self
            .published_object(&writer.caller, &writer.location)
            .await?;
        let location = existing.as_ref().and_then(Node::object);
        let request = SetAttrRequest {
            r#ref: location.and_then(|found| found.r#ref.clone()),
            ..changes
        };
        self.requests
            .drain_and_call(&writer.caller, |ns| {
                let request = request.clone();
                async move { ns.set_attr(request).await }
            })
            .await
            .map(drop)
    }

    /// Implements truncate(2). Fails with EOPNOTSUPP unless `size` is zero or the current size.
    pub(super) async fn object_resize(
        &self,
        caller: &Caller,
        node: &Node,
        size: u64,
    ) -> Result<()> {
        if node.is_directory() {
            return Err(Errno::EISDIR.into());
        }
        if size == node.row().size && size > 0 {
            return Ok(());
        }
        if size > 0 {
            return Err(Errno::EOPNOTSUPP.into());
        }
        let writers = self.objects.writers(node.ino);
        writers
            .iter()
            .try_for_each(|writer| self.check_uploader(caller, writer.caller.uid))?;
        for writer in &writers {
            writer.owners.add(caller.pid).await;
            self.restart_upload(writer).await;
        }
        if writers.is_empty() && node.row().size > 0 {
            let objects = self.callers.objects(caller).await;
            let empty = S3Key {
                etag: Some(EMPTY_DIGEST.to_owned()),
                ..Default::default()
            };
            objects.upload(node.location.key(), None).put(empty).await?;
        }
        node.set_row(InodeRow {
            size: 0,
            allocated: 0,
            ..node.row()
        });
        Ok(())
    }
}
