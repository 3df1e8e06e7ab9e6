//! opendir, readdir and readdirplus.
//!
//! A handle reads its directory in pages, in the order of names ([`cursor`]). A position stands for a name
//! ([`positions`]), so it stays valid while other names are added and removed, and on other handles.

pub mod pages;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use nix::errno::Errno;

use crate::cache::attr::{Attr, AttrReply};
use crate::cache::inode::{Inode, ROOT};
use crate::cache::leases::RequestEpoch;
use crate::cache::listing::cursor::Cursor;
use crate::errno::{FsError, Result};
use crate::vfs::live::lookup::LookupReply;
use crate::vfs::{Caller, Vfs};
use crate::wire;

/// Number of entries per request to the OM.
pub(crate) const PAGE: u32 = 1000;
/// Positions of `.` and `..`.
pub(crate) const DOTS: u64 = 2;

/// An open directory.
pub struct DirHandle {
    inode: Arc<Inode>,
    cursor: tokio::sync::Mutex<Cursor>,
    next_page: parking_lot::Mutex<Option<pages::NextPage>>,
    /// The directory's count of write-back errors when this handle last reported one.
    failures_seen: AtomicU64,
}

/// One entry of a listing.
#[derive(Debug, Clone, Copy)]
pub struct DirEntry<'a> {
    /// The name.
    pub name: &'a [u8],
    /// The position after this entry.
    pub next: u64,
    /// Attributes. Only number and kind are valid for `.` and `..`, and in a listing without `plus`.
    pub attr: Attr,
    /// How long the kernel may cache name and attributes.
    pub valid: Duration,
}

/// Receives an entry. Returns true if the entry does not fit.
pub type Sink<'a> = dyn FnMut(DirEntry<'_>) -> bool + Send + 'a;

impl Vfs {
    pub(crate) fn live_open_dir(&self, inode: Arc<Inode>) -> Result<u64> {
        if !inode.is_directory() {
            return Err(Errno::ENOTDIR.into());
        }
        Ok(self.handles.add_dir(DirHandle {
            failures_seen: AtomicU64::new(inode.failures_reported()),
            inode,
            cursor: tokio::sync::Mutex::default(),
            next_page: parking_lot::Mutex::default(),
        }))
    }

    /// Makes all queued changes durable, and reports lost creates in this directory. On the mount's root, also commits
    /// all buffered data.
    pub(crate) async fn live_fsync_dir(self: &Arc<Self>, handle: u64) -> Result<()> {
        let dir = self.handles.dir(handle)?;
        if dir.inode.id == ROOT {
            return self.sync_all().await;
        }
        self.write_back.drain().await?;
        dir.inode.report_failure(&dir.failures_seen)
    }

    /// Passes the entries from `position` on to `sink` until it is full. With `plus`, attributes are complete and each
    /// accepted entry counts as a lookup.
    pub(crate) async fn live_read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        let handle = self.handles.dir(handle)?;
        let mut cursor = handle.cursor.lock().await;
        if position == 0 {
            *cursor = Cursor::default();
            *handle.next_page.lock() = None;
            self.record_access(caller, handle.inode.id, nix::libc::O_RDONLY)
                .await;
        }
        let inode = &handle.inode;
        if emit_dots(inode.attr(), inode.parent().parent_id, position, sink) {
            return Ok(());
        }
        let fetch = |after| self.page(caller, &handle, after);
        let emit = |entry: &wire::Inode, next, issued| {
            self.emit(inode, entry, next, plus.then_some(issued), sink)
        };
        match cursor.walk(&self.positions, position, fetch, emit).await {
            // A directory that was removed while open reads as empty.
            Err(error) if inode.is_unlinked() && error.is(Errno::ENOENT) => Ok(()),
            given => given,
        }
    }

    /// Passes one entry to `sink`, and returns true if the sink is full. If the page's `issued` is given, the entry is
    /// cached and counts as a lookup.
    fn emit(
        &self,
        parent: &Inode,
        entry: &wire::Inode,
        next: u64,
        issued: Option<RequestEpoch>,
        sink: &mut Sink<'_>,
    ) -> Result<bool> {
        let (Some(location), Some(row)) = (&entry.r#ref, &entry.row) else {
            return Err(FsError::from(Errno::EPROTO));
        };
        let AttrReply {
            attr,
            valid,
            entry_valid,
        } = match issued {
            Some(issued) => match self.listed_entry(parent, &location.name, entry, issued)? {
                Some(attrs) => attrs,
                None => return Ok(false),
            },
            None => AttrReply::new(Attr::of(location.object_id, row), Duration::ZERO),
        };
        let full = sink(DirEntry {
            name: &location.name,
            next,
            attr,
            valid: valid.min(entry_valid),
        });
        if full && issued.is_some() {
            self.inodes.forget(attr.ino, 1);
        }
        Ok(full)
    }

    /// Counts one lookup of a listed name. Prefers the cache, which shows the changes since the page was read. Returns
    /// `None` if the name was removed.
    fn listed_entry(
        &self,
        parent: &Inode,
        name: &[u8],
        entry: &wire::Inode,
        issued: RequestEpoch,
    ) -> Result<Option<AttrReply>> {
        let now = self.leases.request_epoch();
        Ok(match self.cached_lookup(parent, name) {
            Some(LookupReply::Inode(attrs)) => {
                let inode = self.inodes.get(attrs.attr.ino)?;
                Some(self.pass_entry(parent, name, &inode, attrs, now))
            }
            Some(LookupReply::Absent(_)) => None,
            None => Some(self.register_entry(parent, name, entry.clone(), issued)?),
        })
    }
}

/// Emits `.` and `..` of the directory with the attributes `own`. Returns true if the sink is full.
pub(crate) fn emit_dots(own: Attr, parent: u64, position: u64, sink: &mut Sink<'_>) -> bool {
    let parent = Attr { ino: parent, ..own };
    let dots: [(&[u8], Attr); 2] = [(b".", own), (b"..", parent)];
    let mut rest = (0..).zip(dots).skip_while(|(at, _)| *at < position);
    rest.any(|(at, (name, attr))| {
        sink(DirEntry {
            name,
            next: at + 1,
            attr,
            valid: Duration::ZERO,
        })
    })
}
