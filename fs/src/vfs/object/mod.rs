//! System calls in object-store buckets. A directory is implied by slashes in keys, or by a marker: a key with a
//! trailing slash, which mkdir(2) creates. Files are objects: they are written sequentially, and become visible to
//! other clients on close ([`upload`]).
//!
//! Keys that are not valid paths are hidden: those with a NUL, or with a component that is empty, `.`, `..` or longer
//! than 255 bytes. If both `a` and `a/b` exist, `a` is the directory. Unsupported operations fail: links and devices
//! with EPERM, directory renames with EXDEV (so that `mv` copies), and non-sequential writes with EOPNOTSUPP.

mod dir;
mod names;
mod tree;
mod upload;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use ozone_client::objects::{BucketName, ListRequest};
use ozone_client::{ClientError, FileReader};
use ozone_common::clock::Clock;
use ozone_common::names::validate_key_component;

use crate::cache::attr::{Attr, AttrReply};
use crate::cache::handles::open::Opened;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::listing::positions::Positions;
use crate::cache::numbers::SNAPSHOTS;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::objects::quota::UploadQuotas;
use crate::objects::writer::ObjectWriter;
use crate::objects::{Bucket, Handle, Kind, Node, ObjectPath, Objects};
use crate::session::callers::Callers;
use crate::session::losses::Losses;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::settings::Settings;
use crate::vfs::arguments::{Changes, Time};
use crate::wire::{self, InodeKind, InodeRow, SetAttrRequest};

/// The content of all object-store buckets.
pub(crate) struct ObjectTree {
    ttl: Duration,
    asks_om: bool,
    inodes: Arc<InodeTable>,
    positions: Arc<Positions>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    losses: Arc<Losses>,
    objects: Arc<Objects>,
    requests: Arc<Requests>,
    upload_quotas: Arc<UploadQuotas>,
    clock: Arc<dyn Clock>,
}

impl ObjectTree {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        inodes: &Arc<InodeTable>,
        positions: &Arc<Positions>,
        sessions: &Arc<Sessions>,
        callers: &Arc<Callers>,
        losses: &Arc<Losses>,
        objects: &Arc<Objects>,
        requests: &Arc<Requests>,
        upload_quotas: &Arc<UploadQuotas>,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        Self {
            ttl: settings.ttl,
            asks_om: settings.asks_om,
            inodes: inodes.clone(),
            positions: positions.clone(),
            sessions: sessions.clone(),
            callers: callers.clone(),
            losses: losses.clone(),
            objects: objects.clone(),
            requests: requests.clone(),
            upload_quotas: upload_quotas.clone(),
            clock: clock.clone(),
        }
    }

    /// Returns the path of a directory below the root of a bucket. Fails with ENOTDIR for a file.
    pub(super) fn directory(&self, ino: u64) -> Result<ObjectPath> {
        let node = self.objects.get(ino)?;
        match node.is_directory() {
            true => Ok(node.location.clone()),
            false => Err(Errno::ENOTDIR.into()),
        }
    }

    /// Returns the root path of the bucket that has this live inode.
    pub(super) fn enter(&self, inode: &Inode) -> Result<ObjectPath> {
        let root = inode.children();
        let volume = self.inodes.get(root.volume_id)?;
        let name = |inode: &Inode| String::from_utf8_lossy(&inode.reference().name).into_owned();
        let bucket = Bucket {
            volume: name(&volume),
            name: name(inode),
            root,
        };
        Ok(ObjectPath {
            bucket: Arc::new(bucket),
            path: String::new(),
        })
    }

    /// Returns the attributes for a reply to the kernel. No lease covers them.
    fn attr_reply(&self, node: &Node) -> AttrReply {
        AttrReply::new(node.attr(), self.ttl)
    }

    /// Returns the upload that is about to become, or to replace, the file.
    fn upload_of_node(&self, node: &Node) -> Option<Arc<ObjectWriter>> {
        match &node.kind {
            Kind::Unpublished(writer) => Some(writer.clone()),
            _ => self
                .objects
                .writer(&node.location)
                .filter(|it| it.ino == node.ino),
        }
    }

    /// Like [`attr_reply`](Self::attr_reply), with the changes of the handles that replace the object. The kernel has one
    /// size for a file, so readers of the old content keep theirs.
    fn written_attr_reply(&self, node: &Node) -> AttrReply {
        let mut row = node.row();
        if matches!(node.kind, Kind::File(_)) && !self.objects.is_open(row.object_id) {
            if let Some(writer) = self.upload_of_node(node) {
                row = writer.row();
            } else {
                let writers = self.objects.writers(node.ino);
                if let Some(last) = writers
                    .iter()
                    .map(|it| it.row())
                    .max_by_key(|it| it.ctime_ns)
                {
                    (row.size, row.allocated) = (last.size, last.allocated);
                }
            }
        }
        AttrReply::new(Attr::of(node.ino, &row), self.ttl)
    }

    /// Resolves a path to an upload in progress, a directory or an object.
    async fn object_at(&self, caller: &Caller, location: &ObjectPath) -> Result<Option<Node>> {
        if let Some(writer) = self.objects.writer(location) {
            let (ino, row) = (writer.ino, writer.row());
            return Ok(Some(Node::new(
                location.clone(),
                Kind::Unpublished(writer),
                row,
                ino,
            )));
        }
        if let Some(found) = self.snapshots_at(caller, location).await? {
            return Ok(found.then(|| self.directory_at(location, None)));
        }
        let objects = self.callers.objects(caller).await;
        let (volume, bucket) = (&location.bucket.volume, &location.bucket.name);
        let inside = ListRequest {
            prefix: location.prefix(),
            limit: 1,
            ..Default::default()
        };
        let (inside, object) = futures::join!(
            objects.list_inodes(volume, bucket, &inside),
            objects.head_object(location.key()),
        );
        // A directory hides a file of the same name.
        if let Some(first) = inside?.objects.into_iter().next() {
            let is_marker = first.key() == location.prefix();
            let marker = first.inode.filter(|_| is_marker);
            return Ok(Some(self.directory_at(location, marker)));
        }
        match object {
            Ok(info) => {
                let found = info.inode.ok_or(Errno::EPROTO)?;
                Ok(Some(file_at(location, found)?))
            }
            Err(error) if error.is_not_found() => {
                let row = self.objects.emptied(location);
                let node = row.map(|row| {
                    let (kind, ino) = (Kind::Directory(None), location.directory_ino());
                    Node::new(location.clone(), kind, row, ino)
                });
                Ok(node)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// For `.snapshot` or a snapshot's root, returns whether it exists. Returns `None` for other paths.
    async fn snapshots_at(&self, caller: &Caller, location: &ObjectPath) -> Result<Option<bool>> {
        if location.path == SNAPSHOTS {
            return Ok(Some(true));
        }
        let name = location.path.strip_prefix(SNAPSHOTS);
        let Some(name) = name.and_then(|rest| rest.strip_prefix('/')) else {
            return Ok(None);
        };
        if name.contains('/') {
            return Ok(None);
        }
        let objects = self.callers.objects(caller).await;
        match objects.info_snapshot(bucket_name(location), name).await {
            Ok(_) => Ok(Some(true)),
            Err(error) if error.is_not_found() => Ok(Some(false)),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns a directory node with the attributes of its marker, or else of its bucket.
    fn directory_at(&self, location: &ObjectPath, marker: Option<wire::Inode>) -> Node {
        let row = self.directory_row(
            location,
            marker.as_ref().and_then(|marker| marker.row.as_ref()),
        );
        let kind = Kind::Directory(marker.map(Box::new));
        Node::new(location.clone(), kind, row, location.directory_ino())
    }

    fn directory_row(&self, location: &ObjectPath, marker: Option<&InodeRow>) -> InodeRow {
        let bucket = self.inodes.get(location.bucket.root.bucket_id);
        let bucket = bucket.map(|inode| inode.with_row(Clone::clone));
        let bucket = bucket.unwrap_or_default();
        let own = marker.cloned().unwrap_or_else(|| bucket.clone());
        // A marker created through S3 has no execute bits, which would make the directory inaccessible.
        let mode = match own.mode & 0o111 {
            0 => bucket.mode,
            _ => own.mode,
        };
        InodeRow {
            kind: InodeKind::Directory.into(),
            mode: if location.is_in_snapshots() {
                mode & 0o555
            } else {
                mode
            },
            // Subdirectories are not counted.
            nlink: 1,
            size: 0,
            allocated: 0,
            ..own
        }
    }

    async fn object_attr(&self, ino: u64) -> Result<AttrReply> {
        let node = self.objects.get(ino)?;
        if let (Kind::File(found), false) = (&node.kind, node.location.is_in_snapshots()) {
            let location = found.r#ref.clone().unwrap_or_default();
            match self.sessions.namespace().get_attr(location).await {
                Ok(found) => node.set_row(found.row.unwrap_or_default()),
                // The object was replaced or removed. Open handles keep the old attributes.
                Err(error) if is_gone(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(self.written_attr_reply(&node))
    }

    async fn object_set_attr(
        &self,
        caller: &Caller,
        ino: u64,
        changes: Changes,
    ) -> Result<AttrReply> {
        let node = self.objects.get(ino)?;
        check_writable(&node.location)?;
        if let Some(size) = changes.size {
            self.object_resize(caller, &node, size).await?;
        }
        let mut request = request(&changes);
        if request == SetAttrRequest::default() {
            return Ok(self.written_attr_reply(&node));
        }
        if let Some(uid) = request.uid {
            request.owner_name = self.callers.name(uid).await;
        }
        if let Some(writer) = self.upload_of_node(&node) {
            self.check_uploader(caller, writer.caller.uid)?;
            if writer.defer_set_attr(&request) {
                return Ok(self.written_attr_reply(&node));
            }
        }
        let object = match &node.kind {
            Kind::Unpublished(writer) => self.object_at(caller, &writer.location).await?,
            _ => None,
        };
        let object = object.as_ref().unwrap_or(&node).object();
        let Some(location) = object.and_then(|found| found.r#ref.clone()) else {
            // An implied directory has no object that could store attributes.
            return Err(Errno::EPERM.into());
        };
        request.r#ref = Some(location);
        let found = self
            .requests
            .drain_and_call(caller, |ns| {
                let request = request.clone();
                async move { ns.set_attr(request).await }
            })
            .await?;
        let row = found.row.unwrap_or_default();
        match node.is_directory() {
            true => node.set_row(self.directory_row(&node.location, Some(&row))),
            false => node.set_row(row),
        }
        Ok(self.written_attr_reply(&node))
    }

    async fn object_open(&self, caller: &Caller, ino: u64, flags: i32) -> Result<Opened> {
        let node = self.objects.get(ino)?;
        if node.is_directory() {
            return Err(Errno::EISDIR.into());
        }
        if flags & libc::O_ACCMODE != libc::O_RDONLY {
            check_writable(&node.location)?;
            return self.open_to_write(caller, &node, flags).await;
        }
        match &node.kind {
            Kind::File(found) => self.open_to_read(caller, &node, found).await,
            // An unfinished upload cannot be read, so this opens the published object.
            _ => match self.published_object(caller, &node.location).await? {
                Some(node) => match &node.kind {
                    Kind::File(found) => self.open_to_read(caller, &node, found).await,
                    _ => Err(Errno::EBUSY.into()),
                },
                None => Err(Errno::EBUSY.into()),
            },
        }
    }

    /// Returns the published object at a path, ignoring uploads in progress.
    async fn published_object(
        &self,
        caller: &Caller,
        location: &ObjectPath,
    ) -> Result<Option<Node>> {
        let objects = self.callers.objects(caller).await;
        match objects.head_object(location.key()).await {
            Ok(info) => {
                let found = info.inode.ok_or(Errno::EPROTO)?;
                file_at(location, found).map(Some)
            }
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens an object at the OM, which keeps its content until the release even if the key is replaced or deleted.
    async fn open_to_read(
        &self,
        caller: &Caller,
        node: &Node,
        found: &wire::Inode,
    ) -> Result<Opened> {
        let size = |found: &wire::Inode| found.row.as_ref().map_or(0, |row| row.size);
        // With ACLs, only the session that has a replaced object open may fetch its extents.
        let data = self
            .sessions
            .client()
            .data()
            .with(self.sessions.namespace().clone());
        let reader = |found: wire::Inode| -> FileReader { data.reader(found) };
        let location = found.r#ref.clone().unwrap_or_default();
        if node.location.is_in_snapshots() {
            let handle = Handle::Reading(reader(found.clone()), size(found), None);
            return Ok(self.object_opened(handle, true));
        }
        let (session, id) = (self.sessions.ensure_open().await?, location.object_id);
        self.objects.add_open(id);
        session.track_open(id);
        let number = session.id();
        let opened = self
            .callers
            .call_as(caller, |ns| {
                let location = location.clone();
                async move { ns.open(location, number, false).await }
            })
            .await;
        match opened {
            Ok(found) => {
                let size = size(&found);
                let handle = Handle::Reading(reader(found), size, Some(id));
                Ok(self.object_opened(handle, false))
            }
            Err(error) => {
                if self.objects.remove_open(id) {
                    session.track_close(id);
                }
                Err(error)
            }
        }
    }

    fn object_opened(&self, handle: Handle, keep_cache: bool) -> Opened {
        Opened {
            direct: matches!(handle, Handle::Writing(_)),
            handle: self.objects.open(handle),
            keep_cache,
            backing_file: None,
        }
    }

    /// Fails with EACCES for a change of the upload that the user `uid` has begun. The mount makes those without the OM.
    fn check_uploader(&self, caller: &Caller, uid: u32) -> Result<()> {
        match self.asks_om && caller.uid != uid && caller.uid != 0 {
            true => Err(Errno::EACCES.into()),
            false => Ok(()),
        }
    }
}

/// Returns the node of an object.
pub(crate) fn file_at(location: &ObjectPath, found: wire::Inode) -> Result<Node> {
    let row = found.row.clone().ok_or(Errno::EPROTO)?;
    let ino = location.file_ino(row.object_id, location.is_in_snapshots());
    Ok(Node::new(
        location.clone(),
        Kind::File(Box::new(found)),
        row,
        ino,
    ))
}

/// Whether `name` is valid as a directory entry.
pub(crate) fn is_valid_name(name: &str) -> bool {
    validate_key_component(name.as_bytes()).is_ok()
}

async fn read(reader: &FileReader, size: u64, offset: u64, len: usize) -> Result<Bytes> {
    let left = size.saturating_sub(offset);
    let len = len.min(usize::try_from(left).unwrap_or(usize::MAX));
    if len == 0 {
        return Ok(Bytes::new());
    }
    let data = reader.read(offset, len).await?;
    // The kernel would pad a short read with zeros.
    match data.len() == len {
        true => Ok(data),
        false => Err(Errno::EIO.into()),
    }
}

/// Fails with EROFS for `.snapshot` and the paths below it.
pub(crate) fn check_writable(location: &ObjectPath) -> Result<()> {
    match location.is_in_snapshots() {
        true => Err(Errno::EROFS.into()),
        false => Ok(()),
    }
}

fn bucket_name(location: &ObjectPath) -> BucketName<'_> {
    BucketName {
        volume: &location.bucket.volume,
        bucket: &location.bucket.name,
    }
}

fn is_gone(error: &ClientError) -> bool {
    error.is_not_found() || FsError::from(error.clone()).is(Errno::ESTALE)
}

/// Builds the request for all changes except the size.
fn request(changes: &Changes) -> SetAttrRequest {
    let at = |time: Option<Time>| match time {
        Some(Time::At(ns)) => Some(ns.cast_unsigned()),
        _ => None,
    };
    SetAttrRequest {
        mode: changes.mode,
        uid: changes.uid,
        gid: changes.gid,
        atime_ns: at(changes.atime),
        mtime_ns: at(changes.mtime),
        atime_now: changes.atime == Some(Time::Now),
        mtime_now: changes.mtime == Some(Time::Now),
        ..Default::default()
    }
}
