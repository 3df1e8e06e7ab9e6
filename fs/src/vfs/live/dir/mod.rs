//! opendir, readdir and readdirplus.
//!
//! A handle reads its directory in pages, in the order of names ([`Cursor`]). A position stands for a name
//! ([`Positions`]), so it stays valid while other names are added and removed, and on other handles.

mod pages;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use nix::errno::Errno;
use ozone_macros::boxed_async;
use tokio::runtime::Handle;

use crate::cache::attr::{Attr, AttrReply};
use crate::cache::handles::HandleTable;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::cache::listing::DirHandle;
use crate::cache::listing::cursor::Cursor;
use crate::cache::listing::positions::Positions;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::kernel::entries::{Entries, LookupReply};
use crate::kernel::pending_replies::PendingReplies;
use crate::session::callers::Callers;
use crate::settings::Settings;
use crate::vfs::listing::{DirEntry, Sink, emit_dots};
use crate::vfs::live::attributes::Attributes;
use crate::wire;
use crate::write_back_queue::WriteBackQueue;

/// Serves open directories.
pub(crate) struct Directories {
    cached_inodes: usize,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    handles: Arc<HandleTable>,
    positions: Arc<Positions>,
    queue: Arc<WriteBackQueue>,
    callers: Arc<Callers>,
    entries: Arc<Entries>,
    replies: Arc<PendingReplies>,
    attributes: Arc<Attributes>,
    runtime: Handle,
}

#[boxed_async]
impl Directories {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        handles: &Arc<HandleTable>,
        positions: &Arc<Positions>,
        queue: &Arc<WriteBackQueue>,
        callers: &Arc<Callers>,
        entries: &Arc<Entries>,
        replies: &Arc<PendingReplies>,
        attributes: &Arc<Attributes>,
        runtime: &Handle,
    ) -> Arc<Self> {
        Arc::new(Self {
            cached_inodes: settings.cached_inodes,
            leases: leases.clone(),
            inodes: inodes.clone(),
            handles: handles.clone(),
            positions: positions.clone(),
            queue: queue.clone(),
            callers: callers.clone(),
            entries: entries.clone(),
            replies: replies.clone(),
            attributes: attributes.clone(),
            runtime: runtime.clone(),
        })
    }

    pub(super) fn open_dir(&self, inode: Arc<Inode>) -> Result<u64> {
        if !inode.is_directory() {
            return Err(Errno::ENOTDIR.into());
        }
        Ok(self.handles.add_dir(DirHandle {
            failures_seen: AtomicU64::new(inode.failures_reported()),
            inode,
            cursor: tokio::sync::Mutex::default(),
            next_page: parking_lot::Mutex::default(),
            is_name_search: false.into(),
        }))
    }

    /// Makes all queued changes durable, and reports lost creates in this directory.
    pub(super) async fn fsync_dir(&self, handle: u64) -> Result<()> {
        let dir = self.handles.dir(handle)?;
        self.queue.drain().await?;
        dir.inode.report_failure(&dir.failures_seen)
    }

    /// Passes the entries from `position` on to `sink` until it is full. With `plus`, attributes are complete and each
    /// accepted entry counts as a lookup.
    pub(super) async fn read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        let (number, handle) = (handle, self.handles.dir(handle)?);
        self.replies.locked_again(handle.inode.id);
        let mut cursor = handle.cursor.lock().await;
        if position == 0 {
            *cursor = Cursor::default();
            *handle.next_page.lock() = None;
            self.attributes
                .record_access(caller, handle.inode.id, nix::libc::O_RDONLY)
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
        cursor.handle = number;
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
        Ok(match self.entries.cached_lookup(parent, name) {
            Some(LookupReply::Inode(attrs)) => {
                let inode = self.inodes.get(attrs.attr.ino)?;
                Some(self.entries.pass_entry(parent, name, &inode, attrs, now))
            }
            Some(LookupReply::Absent(_)) => None,
            None => Some(
                self.entries
                    .register_entry(parent, name, entry.clone(), issued)?,
            ),
        })
    }
}
