//! Files that are open for writing: sequential uploads that replace the object atomically when they are published.
//! Until then, other clients see the old object. Any close by one of the handle's [`Owners`] publishes the upload,
//! because the kernel does not report which close is the last. fsync and the release of the handle always publish.
//!
//! Appending to an existing object first copies its content into the upload.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use md5::{Digest, Md5};
use nix::errno::Errno;
use nix::libc;
use ozone_client::objects::{S3Key, Upload};
use parking_lot::Mutex;

use super::ObjectTree;
use super::owners::Owners;
use crate::errno::{FsError, Result};
use crate::objects::{Handle, Kind, Node, ObjectPath};
use crate::vfs::Caller;
use crate::vfs::open::Opened;
use crate::vfs::write::Write;
use crate::wire::{self, InodeKind, InodeRow, SetAttrRequest};

/// Bytes per read when an object is copied.
const COPY_SIZE: usize = 1 << 20;
/// The MD5 of empty content.
pub(crate) const EMPTY_DIGEST: &str = "d41d8cd98f00b204e9800998ecf8427e";

enum State {
    /// Nothing was written, so the existing object stays.
    Untouched(Box<wire::Inode>),
    Uploading(Box<Upload>, Md5),
    /// The object contains all writes so far.
    Published,
    /// The upload failed. Later calls return this error.
    Lost(FsError),
}

/// The state of one write handle.
pub(crate) struct ObjectWriter {
    pub(crate) ino: u64,
    pub(crate) location: ObjectPath,
    pub(super) caller: Caller,
    pub(super) owners: Owners,
    state: tokio::sync::Mutex<State>,
    row: Mutex<InodeRow>,
    /// Attributes to set after publishing.
    changes: Mutex<SetAttrRequest>,
    /// O_EXCL: publishing fails if the key exists.
    exclusive: AtomicBool,
    unlinked: AtomicBool,
}

impl ObjectWriter {
    /// Starts the upload of a new file.
    pub(crate) fn new(
        caller: &Caller,
        location: ObjectPath,
        ino: u64,
        mode: u32,
        upload: Upload,
        exclusive: bool,
    ) -> Self {
        let row = InodeRow {
            kind: InodeKind::File.into(),
            mode,
            uid: caller.uid,
            gid: caller.gid,
            nlink: 1,
            ..Default::default()
        };
        let state = State::Uploading(Box::new(upload), Md5::new());
        let new = Self::with(caller, location, ino, (row, state));
        new.exclusive.store(exclusive, Ordering::Relaxed);
        new
    }

    fn with(
        caller: &Caller,
        location: ObjectPath,
        ino: u64,
        (row, state): (InodeRow, State),
    ) -> Self {
        Self {
            ino,
            location,
            caller: *caller,
            owners: Owners::default(),
            state: tokio::sync::Mutex::new(state),
            row: Mutex::new(row),
            changes: Mutex::default(),
            exclusive: AtomicBool::new(false),
            unlinked: AtomicBool::new(false),
        }
    }

    /// Returns the attributes, with the size written so far.
    pub(crate) fn row(&self) -> InodeRow {
        self.row.lock().clone()
    }

    /// Updates size and timestamps after a write.
    pub(super) fn record_size(&self, size: u64, now_ns: u64) {
        let mut row = self.row.lock();
        row.size = size;
        row.allocated = size;
        (row.mtime_ns, row.ctime_ns) = (now_ns, now_ns);
        if row.btime_ns == 0 {
            (row.btime_ns, row.atime_ns) = (now_ns, now_ns);
        }
    }

    /// Prevents publishing, because the name was removed or replaced.
    pub(crate) fn unlink(&self) {
        self.unlinked.store(true, Ordering::Relaxed);
    }

    /// Defers an attribute change until the upload is published. Returns false if no upload is in progress or its state
    /// is locked.
    pub(crate) fn defer_set_attr(&self, request: &SetAttrRequest) -> bool {
        let Ok(state) = self.state.try_lock() else {
            return false;
        };
        if !matches!(*state, State::Uploading(..)) {
            return false;
        }
        let mut changes = self.changes.lock();
        let mut row = self.row.lock();
        if request.mode.is_some() {
            changes.mode = request.mode;
            row.mode = request.mode.unwrap_or(row.mode);
        }
        if request.uid.is_some() {
            changes.uid = request.uid;
            changes.owner_name.clone_from(&request.owner_name);
            row.uid = request.uid.unwrap_or(row.uid);
        }
        if request.gid.is_some() {
            changes.gid = request.gid;
            row.gid = request.gid.unwrap_or(row.gid);
        }
        if request.mtime_ns.is_some() || request.mtime_now {
            (changes.mtime_ns, changes.mtime_now) = (request.mtime_ns, request.mtime_now);
            row.mtime_ns = request.mtime_ns.unwrap_or(row.mtime_ns);
        }
        if request.atime_ns.is_some() || request.atime_now {
            (changes.atime_ns, changes.atime_now) = (request.atime_ns, request.atime_now);
            row.atime_ns = request.atime_ns.unwrap_or(row.atime_ns);
        }
        true
    }

    /// Returns the existing object if nothing was written yet.
    pub(crate) async fn untouched(&self) -> Option<wire::Inode> {
        match &*self.state.lock().await {
            State::Untouched(found) => Some((**found).clone()),
            _ => None,
        }
    }
}

impl ObjectTree<'_> {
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
        let upload = self.upload_of(writer).await;
        *writer.state.lock().await = State::Uploading(Box::new(upload), Md5::new());
        writer.record_size(0, self.vfs.clock.wall_ns());
        self.objects.begin(writer);
    }

    async fn upload_of(&self, writer: &ObjectWriter) -> Upload {
        let objects = self.vfs.callers.objects(&writer.caller).await;
        let mut upload = objects.upload(writer.location.key(), None);
        upload.set_mode(writer.row().mode);
        upload
    }

    /// Starts an upload with a copy of the object's content.
    async fn upload_copy(
        &self,
        writer: &ObjectWriter,
        found: wire::Inode,
    ) -> Result<(Upload, Md5)> {
        let size = found.row.as_ref().map_or(0, |row| row.size);
        let (mut upload, mut digest) = (self.upload_of(writer).await, Md5::new());
        let reader = self.vfs.client.data().reader(found);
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
        writer.owners.add(caller.pid).await;
        let existing = match &*state {
            State::Uploading(..) => None,
            State::Untouched(found) => Some(Some((**found).clone())),
            State::Published => Some(None),
            State::Lost(error) => return Err(error.clone()),
        };
        if let Some(found) = existing {
            *state = self.begin_append(writer, found, write.offset).await?;
            self.objects.begin(writer);
        }
        let State::Uploading(upload, digest) = &mut *state else {
            return Err(Errno::EIO.into());
        };
        if upload.size() != write.offset {
            return Err(Errno::EOPNOTSUPP.into());
        }
        digest.update(&data);
        if let Err(error) = upload.write(data).await {
            let error = FsError::from(error);
            *state = State::Lost(error.clone());
            self.objects.end(writer);
            return Err(error);
        }
        writer.record_size(upload.size(), self.vfs.clock.wall_ns());
        Ok(())
    }

    /// Starts an append to `found`, or else to the published object. Fails with EOPNOTSUPP unless `offset` is its size.
    async fn begin_append(
        &self,
        writer: &ObjectWriter,
        found: Option<wire::Inode>,
        offset: u64,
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
        if found.row.as_ref().map_or(0, |row| row.size) != offset {
            return Err(Errno::EOPNOTSUPP.into());
        }
        let (upload, digest) = self.upload_copy(writer, found).await?;
        Ok(State::Uploading(Box::new(upload), digest))
    }

    /// Commits the upload as the object. Idempotent.
    pub(super) async fn publish(&self, writer: &Arc<ObjectWriter>) -> Result<()> {
        let mut state = writer.state.lock().await;
        match &*state {
            State::Uploading(..) => {}
            State::Lost(error) => return Err(error.clone()),
            State::Untouched(_) | State::Published => return Ok(()),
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
            etag: Some(digest.iter().map(|byte| format!("{byte:02x}")).collect()),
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
        self.vfs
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
            .try_for_each(|writer| self.vfs.check_uploader(caller, writer.caller.uid))?;
        for writer in &writers {
            writer.owners.add(caller.pid).await;
            self.restart_upload(writer).await;
        }
        if writers.is_empty() && node.row().size > 0 {
            let objects = self.vfs.callers.objects(caller).await;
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
