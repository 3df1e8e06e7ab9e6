//! A file or directory of an object store. A file stays one node while this mount replaces its object.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use nix::errno::Errno;
use ozone_client::objects::{Draft, S3Key};
use ozone_client::{FileReader, Session};
use parking_lot::Mutex;

use crate::cache::alias::KernelView;
use crate::cache::attr::Attr;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::objects::ObjectPath;
use crate::objects::owners::Owners;
use crate::objects::transfer::Transfer;
use crate::wire::{InodeKind, InodeRef, InodeRow, SetAttrRequest};

/// A file or directory at one moment.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) location: ObjectPath,
    pub(crate) row: InodeRow,
    /// The file's object or the directory's marker, if it has one.
    pub(crate) object: Option<InodeRef>,
}

impl Entry {
    pub(crate) fn is_directory(&self) -> bool {
        self.row.kind() == InodeKind::Directory
    }

    /// Returns the inode number that all mounts derive. A file that was never published has none.
    pub(super) fn identity(&self) -> Option<u64> {
        if self.is_directory() {
            return Some(self.location.directory_ino());
        }
        Some(self.location.file_ino(self.object.as_ref()?.object_id))
    }
}

pub(crate) struct Node {
    pub(crate) ino: u64,
    /// The table changes the location and the object, because it indexes them.
    pub(super) entry: Mutex<Entry>,
    /// The session of the draft that the row shows.
    pub(super) edited_in: Mutex<Option<Arc<Session>>>,
    /// Whether this mount has removed a key below, possibly the last that implied the directory. The directory then
    /// stays visible until rmdir, as `rm -r` needs.
    pub(super) emptied: AtomicBool,
    pub(crate) kernel_view: Mutex<KernelView>,
    content: tokio::sync::Mutex<Content>,
    pub(crate) transfer: Transfer,
}

impl Node {
    pub(super) fn new(ino: u64, entry: Entry) -> Arc<Self> {
        Arc::new(Self {
            ino,
            entry: Mutex::new(entry),
            edited_in: Mutex::default(),
            emptied: AtomicBool::new(false),
            kernel_view: Mutex::default(),
            content: tokio::sync::Mutex::default(),
            transfer: Transfer::default(),
        })
    }

    /// Whether the row shows a draft, so that replies of the OM must not replace it. A draft ends with its session.
    pub(super) fn is_edited(&self) -> bool {
        self.edited_in
            .lock()
            .as_ref()
            .is_some_and(|it| it.check().is_ok())
    }

    /// Locks the content, and drops the draft of an evicted session. Several files are locked in the order of their inode
    /// numbers. Cancel safe.
    pub(crate) async fn lock(&self) -> tokio::sync::MutexGuard<'_, Content> {
        let mut content = self.content.lock().await;
        self.transfer.await_pass().await;
        if content
            .edit
            .as_ref()
            .is_some_and(|edit| edit.session.check().is_err())
        {
            content.lose(&Errno::EIO.into());
        }
        content
    }

    pub(crate) fn location(&self) -> ObjectPath {
        self.entry.lock().location.clone()
    }

    pub(crate) fn row(&self) -> InodeRow {
        self.entry.lock().row.clone()
    }

    pub(crate) fn object(&self) -> Option<InodeRef> {
        self.entry.lock().object.clone()
    }

    pub(crate) fn attr(&self) -> Attr {
        Attr::of(self.ino, &self.entry.lock().row)
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.entry.lock().is_directory()
    }

    /// Shows the size of the draft, after a change at `now_ns`.
    pub(crate) fn record_write(&self, edit: &mut Edit, now_ns: u64) {
        let row = &mut self.entry.lock().row;
        (row.size, row.allocated) = (edit.draft.size(), edit.draft.size());
        (row.mtime_ns, row.ctime_ns) = (now_ns, now_ns);
        edit.attributes.mtime_ns = None;
    }

    /// Shows a change of attributes, and defers it until the draft is published.
    pub(crate) fn defer_set_attr(&self, edit: &mut Edit, request: SetAttrRequest, now_ns: u64) {
        let (deferred, row) = (&mut edit.attributes, &mut self.entry.lock().row);
        if let Some(mode) = request.mode {
            (deferred.mode, row.mode) = (Some(mode), mode);
        }
        if let Some(uid) = request.uid {
            (deferred.uid, deferred.owner_name, row.uid) = (Some(uid), request.owner_name, uid);
        }
        if let Some(gid) = request.gid {
            (deferred.gid, row.gid) = (Some(gid), gid);
        }
        // Without a deferred time, the object gets that of its publication.
        if request.mtime_ns.is_some() || request.mtime_now {
            (deferred.mtime_ns, row.mtime_ns) =
                (request.mtime_ns, request.mtime_ns.unwrap_or(now_ns));
        }
        if request.atime_ns.is_some() || request.atime_now {
            (deferred.atime_ns, row.atime_ns) =
                (request.atime_ns, request.atime_ns.unwrap_or(now_ns));
        }
    }
}

/// The state that all handles of a file share.
#[derive(Default)]
pub(crate) struct Content {
    pub(crate) edit: Option<Box<Edit>>,
    /// Reads the published content.
    pub(crate) reader: Option<FileReader>,
    /// The objects that the file keeps open at the OM.
    pub(crate) pinned: Vec<u64>,
    pub(crate) handles: usize,
    pub(crate) writers: Vec<Arc<Writer>>,
}

impl Content {
    /// Drops the draft after `error`, which all present write handles return from now on.
    pub(crate) fn lose(&mut self, error: &FsError) {
        self.edit = None;
        self.writers.iter().for_each(|writer| writer.fail(error));
    }

    /// Frees the quota of the draft if `transfer` has recorded an unlink.
    pub(crate) async fn catch_up(&mut self, transfer: &Transfer) {
        if let Some(edit) = self.edit.as_mut().filter(|_| transfer.is_unlinked()) {
            Box::pin(edit.draft.upload().release()).await;
        }
    }
}

/// Unpublished changes of a file.
pub(crate) struct Edit {
    pub(crate) draft: Draft,
    /// The only session that may publish them.
    pub(crate) session: Arc<Session>,
    /// The user that has begun them.
    pub(crate) caller: Caller,
    pub(crate) key: S3Key,
    /// Attributes to set after publishing.
    pub(crate) attributes: SetAttrRequest,
}

/// The state of one write handle.
pub(crate) struct Writer {
    /// The user that has opened it.
    pub(crate) uid: u32,
    /// Whether it reads or appends, so that each published object must stay open.
    pub(crate) needs_content: bool,
    pub(crate) owners: Owners,
    lost: Mutex<Option<FsError>>,
}

impl Writer {
    pub(crate) fn new(uid: u32, needs_content: bool) -> Self {
        Self {
            uid,
            needs_content,
            owners: Owners::default(),
            lost: Mutex::default(),
        }
    }

    /// Records that a draft was lost while the handle was open.
    fn fail(&self, error: &FsError) {
        *self.lost.lock() = Some(error.clone());
    }

    /// Returns the error of that loss.
    pub(crate) fn check(&self) -> Result<()> {
        self.lost.lock().clone().map_or(Ok(()), Err)
    }
}
