//! The state of a file in an object store that is open for writing ([`crate::vfs::object::upload`]).

use std::sync::atomic::{AtomicBool, Ordering};

use md5::{Digest, Md5};
use ozone_client::objects::Upload;
use parking_lot::Mutex;

use crate::errno::FsError;
use crate::host::caller::Caller;
use crate::objects::ObjectPath;
use crate::objects::owners::Owners;
use crate::wire::{self, InodeKind, InodeRow, SetAttrRequest};

pub(crate) enum State {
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
    pub(crate) caller: Caller,
    pub(crate) owners: Owners,
    pub(crate) state: tokio::sync::Mutex<State>,
    row: Mutex<InodeRow>,
    /// Attributes to set after publishing.
    pub(crate) changes: Mutex<SetAttrRequest>,
    /// O_EXCL: publishing fails if the key exists.
    pub(crate) exclusive: AtomicBool,
    pub(crate) unlinked: AtomicBool,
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

    pub(crate) fn with(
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

    /// Returns whether this handle has created the file, rather than opened an object.
    pub(crate) fn is_creator(&self) -> bool {
        self.row.lock().object_id == 0
    }

    /// Updates size and timestamps after a write.
    pub(crate) fn record_size(&self, size: u64, now_ns: u64) {
        let mut row = self.row.lock();
        row.size = size;
        row.allocated = size;
        (row.mtime_ns, row.ctime_ns) = (now_ns, now_ns);
        if row.btime_ns == 0 {
            (row.btime_ns, row.atime_ns) = (now_ns, now_ns);
        }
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
