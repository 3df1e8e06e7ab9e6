//! A cached inode of the live tree: its location, its row, and its buffered data.

pub(crate) mod append_order;
pub(crate) mod change_guard;
pub(crate) mod draft;
pub(crate) mod end_of_file;
mod failures;
pub(crate) mod file_data;
mod forfeiture;
mod mappings;
mod open_state;
mod pages;
pub(crate) mod privileges;
pub(crate) mod record;
pub(crate) mod row_cache;
pub(crate) mod table;
mod vector_appends;
mod write_delegation;
pub(crate) mod writer_lock;
mod writing;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ozone_client::Namespace;
use ozone_client::model::Redundancy;
use parking_lot::Mutex;

use crate::cache::alias::KernelView;
use crate::cache::attr::Attr;
use crate::cache::inode::failures::Failures;
use crate::cache::inode::file_data::FileData;
use crate::cache::inode::pages::CachedPages;
use crate::cache::leases::Leases;
use crate::cache::names::NameCache;
use crate::cache::page_bases::PageBases;
use crate::errno::{FsError, Result};
use crate::ledger::Ledger;
use crate::wire;

/// Inode number, and object id, of `/`.
pub(crate) const ROOT: u64 = 1;

/// The reference under which the entries of `/` are stored.
pub(crate) const ROOT_DIR: wire::DirRef = wire::DirRef {
    volume_id: 0,
    bucket_id: 0,
    parent_id: ROOT,
    snapshot: 0,
};

/// Returns the reference under which the entries of directory `id`, a child of `dir`, are stored.
pub(crate) fn children_of(dir: &wire::DirRef, id: u64) -> wire::DirRef {
    match (dir.volume_id, dir.bucket_id) {
        _ if id == ROOT => ROOT_DIR,
        (0, _) => wire::DirRef {
            volume_id: id,
            bucket_id: 0,
            parent_id: id,
            snapshot: 0,
        },
        (volume, 0) => wire::DirRef {
            volume_id: volume,
            bucket_id: id,
            parent_id: id,
            snapshot: 0,
        },
        _ => wire::DirRef {
            parent_id: id,
            ..*dir
        },
    }
}

/// Returns the [`Attr::identity`] for a row. It is 0 until the bucket has its index of prefixes.
fn identity_of(row: &wire::InodeRow) -> u32 {
    ozone_client::model::prefixes::identity(row)
        .filter(|_| row.is_indexed)
        .map_or(0, |it| (it ^ (it >> 32)) as u32)
}

/// The parts of the mount that all inodes use.
struct Context {
    leases: Arc<Leases>,
    ledger: Ledger,
    bases: PageBases,
    /// The files that may have a split append. Locked last.
    appending: Mutex<BTreeSet<u64>>,
}

pub(crate) struct Inode {
    /// Inode number and object id.
    pub(crate) id: u64,
    state: Mutex<InodeState>,
    /// Locked last.
    pub(crate) kernel_view: Mutex<KernelView>,
    data: OnceLock<Box<FileData>>,
    names: OnceLock<Box<Mutex<NameCache>>>,
    failures: OnceLock<Box<Mutex<Failures>>>,
    evictions: AtomicU32,
    context: Arc<Context>,
    /// Number of changes in progress during which the kernel locks this directory, or a page of this file.
    changing: AtomicU32,
    /// Held while an open or a release is sent to the OM.
    pub(crate) opening: std::sync::LazyLock<Box<tokio::sync::Mutex<()>>>,
}

// With the counts of its `Arc`, a larger inode takes the allocator's next size, which is a quarter more.
const _: () = assert!(size_of::<Inode>() <= 1008);

/// Identifies a state of a file's content and location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version {
    data: u64,
    size: u64,
    moved: u64,
}

impl Version {
    /// Returns that of a file in the snapshot with this index. Its inode number may have been that of another snapshot.
    pub(crate) fn in_snapshot(index: u64) -> Self {
        Self {
            data: index,
            size: 0,
            moved: 0,
        }
    }
}

/// Selects the reservation for a buffered change.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct QuotaAccount {
    pub(crate) bucket: u64,
    /// Matters only in a bucket with directory quotas, and may be stale.
    pub(crate) scope: Option<wire::QuotaScope>,
}

/// The mutable state of an inode.
struct InodeState {
    dir: wire::DirRef,
    name: Bytes,
    row: wire::InodeRow,
    /// The kernel's reference count, which FORGET decrements.
    lookups: u64,
    /// The [`Attr::identity`]. The kernel would fail an inode in which it changes.
    identity: u32,
    /// Number of open handles, and whether any handle has used the page cache since that number was last zero.
    handles: u32,
    uses_page_cache: bool,
    /// Whether several handles were open at once since `handles` was last zero.
    shared: bool,
    /// Whether an eviction has failed a handle since `handles` was last zero.
    has_evicted_handle: bool,
    /// Number of handles with a closed descriptor, and of the writable ones among them.
    closing: u32,
    closing_writers: u32,
    /// Whether the OM counts the file as open by this mount.
    open_at_om: bool,
    /// Whether the OM has kept the file anew since the last release began.
    kept_again: bool,
    /// Whether the session may list the file as open. The inode stays cached until that ends.
    tracked: bool,
    /// Whether the last name is gone.
    unlinked: bool,
    /// Whether the inode has left the table. Its records may then belong to a newer copy.
    is_detached: bool,
    /// Epochs of this mount's last change of the location, and of the row.
    moved: u64,
    changed: u64,
    /// The version of the kernel's cached pages, if they all have the same.
    cached: Option<CachedPages>,
    /// The data version whose size was last reported to the kernel.
    reported_version: u64,
    /// When this mount last learned that another client changed the size, on the clock of leases.
    resized: Option<Duration>,
    /// Until when the kernel may have old pages of a shared file; `Duration::MAX` until the next open.
    old_pages_until: Duration,
    /// The largest size that the kernel may still have after truncations by other clients.
    size_before_shrink: u64,
    likely_kernel_size: u64,

    /// The lease generation under which the row is cached; 0 for none.
    leased: u64,
    /// Epoch of the last invalidation. Replies to earlier requests grant no lease.
    invalidated_at: u64,
    /// Number of queued changes that the row includes and the OM has not acknowledged.
    queued_changes: u32,
    /// Epoch of the last reply to a queued change.
    settled_at: u64,
    /// How many of the queued changes are truncations.
    queued_truncations: u32,
    /// Whether the lease includes a read delegation.
    read_delegated: bool,
    /// Whether another session had the file open for writing at the last open.
    has_other_writer: bool,
    /// Whether an open without the OM has begun, and has no handle yet.
    opening_locally: bool,
    /// Until when the OM keeps the unlinked file for the kernel's references, on the clock of leases.
    kept_until_ms: u64,
    /// The table's count of inserts when the inode was last looked up.
    last_used: u64,
    /// Whether the inode's create has not been sent to the OM yet.
    create_unsent: bool,
    /// Whether the inode's create is queued or awaits its reply.
    create_unanswered: bool,
    /// Whether a reply was ignored because changes were queued.
    ignored_reply: bool,
    /// Whether another client has taken the inode from a user since it was cached.
    has_new_owner: bool,
    /// The directory quota under which the file grows, or the directory gets entries.
    quota_scope: Option<wire::QuotaScope>,
}

impl InodeState {
    fn version(&self) -> Version {
        Version {
            data: self.row.data_version,
            size: self.row.size,
            moved: self.moved,
        }
    }
}

impl Inode {
    fn new(location: wire::InodeRef, row: wire::InodeRow, context: Arc<Context>) -> Self {
        let id = location.object_id;
        let state = InodeState {
            dir: location.dir.unwrap_or(ROOT_DIR),
            name: location.name,
            identity: identity_of(&row),
            row,
            lookups: 0,
            handles: 0,
            uses_page_cache: false,
            shared: false,
            has_evicted_handle: false,
            closing: 0,
            closing_writers: 0,
            open_at_om: false,
            kept_again: false,
            tracked: false,
            unlinked: false,
            is_detached: false,
            moved: 0,
            changed: 0,
            cached: None,
            reported_version: 0,
            resized: None,
            old_pages_until: Duration::ZERO,
            size_before_shrink: 0,
            likely_kernel_size: 0,

            leased: 0,
            invalidated_at: 0,
            queued_changes: 0,
            settled_at: 0,
            queued_truncations: 0,
            read_delegated: false,
            has_other_writer: false,
            opening_locally: false,
            kept_until_ms: 0,
            last_used: 0,
            create_unsent: false,
            create_unanswered: false,
            ignored_reply: false,
            has_new_owner: false,
            quota_scope: None,
        };
        Self {
            id,
            state: Mutex::new(state),
            kernel_view: Mutex::default(),
            data: OnceLock::new(),
            names: OnceLock::new(),
            failures: OnceLock::new(),
            evictions: AtomicU32::new(0),
            context,
            changing: AtomicU32::new(0),
            opening: Default::default(),
        }
    }

    /// Returns location and id, as requests carry them.
    pub(crate) fn reference(&self) -> wire::InodeRef {
        let state = self.state.lock();
        wire::InodeRef {
            dir: Some(state.dir),
            name: state.name.clone(),
            object_id: self.id,
        }
    }

    pub(crate) fn parent(&self) -> wire::DirRef {
        self.state.lock().dir
    }

    /// Returns the reference under which this directory's entries are stored.
    pub(crate) fn children(&self) -> wire::DirRef {
        children_of(&self.parent(), self.id)
    }

    /// Returns the account that pays for the growth of this file, or for the new entries of this directory.
    pub(crate) fn quota_account(&self) -> QuotaAccount {
        let state = self.state.lock();
        QuotaAccount {
            bucket: children_of(&state.dir, self.id).bucket_id,
            scope: state.quota_scope,
        }
    }

    pub(crate) fn set_quota_scope(&self, scope: Option<wire::QuotaScope>) {
        self.state.lock().quota_scope = scope;
    }

    /// Returns the file's redundancy if it has a scheme. Other files are written with that of their bucket.
    pub(crate) fn erasure_coding(&self) -> Option<Redundancy> {
        Some(self.with_row(|row| Redundancy::of_row(row.replication)))
            .filter(|it| it.scheme().is_some())
    }

    /// Whether new blocks must be encrypted. The row of a buffered file does not tell.
    pub(crate) fn encrypts(&self, namespace: &Namespace) -> bool {
        self.with_row(|row| row.encryption.is_some()) || namespace.encrypts(self.parent())
    }

    /// Whether the inode is a file or a directory below the root of an object store.
    pub(crate) fn is_in_object_store(&self) -> bool {
        self.parent().is_object_store()
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.with_row(|row| row.kind() == wire::InodeKind::Directory)
    }

    /// Runs `read` on the cached row, under the inode's lock.
    pub(crate) fn with_row<T>(&self, read: impl FnOnce(&wire::InodeRow) -> T) -> T {
        read(&self.state.lock().row)
    }

    /// Returns location, id and row for the data path, with their version.
    pub(crate) fn to_wire(&self) -> (wire::Inode, Version) {
        let state = self.state.lock();
        let location = wire::InodeRef {
            dir: Some(state.dir),
            name: state.name.clone(),
            object_id: self.id,
        };
        let version = state.version();
        (
            wire::Inode {
                r#ref: Some(location),
                row: Some(state.row.clone()),
                ..Default::default()
            },
            version,
        )
    }

    pub(crate) fn version(&self) -> Version {
        self.state.lock().version()
    }

    /// Whether `name` in `dir` is the last known location.
    pub(crate) fn is_at(&self, dir: &wire::DirRef, name: &[u8]) -> bool {
        let state = self.state.lock();
        state.dir == *dir && state.name == name && !state.unlinked
    }

    /// Whether the last name is gone, as far as this mount knows.
    pub(crate) fn is_unlinked(&self) -> bool {
        self.state.lock().unlinked
    }

    /// Returns the name cache of this directory.
    pub(crate) fn names(&self) -> &Mutex<NameCache> {
        self.names.get_or_init(Box::default)
    }

    /// Returns the attributes that applications see, including uncommitted writes.
    pub(crate) fn attr(&self) -> Attr {
        self.attr_with(None)
    }

    /// Like [`Self::attr`], with `row` instead of the cached one.
    pub(crate) fn attr_with(&self, row: Option<&wire::InodeRow>) -> Attr {
        // Reads the buffer before the row, so that a concurrent commit is seen twice rather than missed.
        let buffer = self.data.get().map(|data| {
            let buffer = data.buffer.lock();
            (buffer.end(), buffer.times(), buffer.bytes() as u64)
        });
        let state = self.state.lock();
        let mut attr = Attr::of(self.id, row.unwrap_or(&state.row));
        attr.identity = state.identity;
        if state.unlinked {
            attr.nlink = 0;
        }
        if let Some((end, times, bytes)) = buffer {
            attr.grow(end, times, bytes);
        }
        attr
    }

    /// Returns the data path of this file, and creates it on first use.
    pub(crate) fn data(&self) -> &FileData {
        self.data.get_or_init(Box::default)
    }

    /// Returns the data path if it has been used.
    pub(crate) fn data_if_any(&self) -> Option<&FileData> {
        self.data.get().map(|data| &**data)
    }

    /// Whether the file has uncommitted data that the write-back queue does not hold.
    pub(crate) fn has_unqueued_data(&self) -> bool {
        self.data_if_any().is_some_and(|data| {
            let buffer = data.buffer.lock();
            !buffer.is_clean() && !buffer.is_queued()
        })
    }

    /// Records that the file has lost changes or locks with the session. The handles that are open now fail from now on.
    pub(crate) fn record_eviction(&self) {
        self.fail_handles(false);
    }

    /// Like [`record_eviction`](Self::record_eviction), for writes that have ended with a server.
    pub(crate) fn record_crash(&self) {
        self.record_failure(nix::errno::Errno::EIO.into());
        self.fail_handles(true);
    }

    /// Whether crashes alone have failed a handle that was opened at this count of `evictions`.
    pub(crate) fn has_only_crashed_since(&self, evictions: u32) -> bool {
        let crashes = self.failures.get().map_or(0, |it| it.lock().crashes);
        (1..=crashes).contains(&self.eviction_count().wrapping_sub(evictions))
    }

    fn fail_handles(&self, is_crash: bool) {
        self.evictions.fetch_add(1, Ordering::AcqRel);
        self.change_failures(|failures| {
            failures.at_eviction = failures.count();
            failures.crashes = if is_crash { failures.crashes + 1 } else { 0 };
        });
        let mut state = self.state.lock();
        (state.has_evicted_handle, state.cached) = (state.handles > 0, None);
    }

    pub(crate) fn eviction_count(&self) -> u32 {
        self.evictions.load(Ordering::Acquire)
    }

    /// Records that a change of this inode, or of one of its entries, was lost.
    pub(crate) fn record_failure(&self, error: FsError) {
        self.change_failures(|failures| failures.add(error));
    }

    pub(crate) fn failure_count(&self) -> u64 {
        self.failures
            .get()
            .map_or(0, |failures| failures.lock().count())
    }

    /// See [`Failures::reported`].
    pub(crate) fn failures_reported(&self) -> u64 {
        self.failures
            .get()
            .map_or(0, |failures| failures.lock().reported())
    }

    /// Returns the number of errors up to the last eviction.
    pub(crate) fn failures_at_eviction(&self) -> u64 {
        self.failures.get().map_or(0, |it| it.lock().at_eviction)
    }

    /// See [`Failures::dismiss`].
    pub(crate) fn dismiss_failures(&self, count: u64) {
        if self.failures.get().is_some() {
            self.change_failures(|failures| failures.dismiss(count));
        }
    }

    /// Fails with a write-back error that no call has reported, and leaves it unreported.
    pub(crate) fn check_no_loss(&self) -> Result<()> {
        self.unreported_failure(&AtomicU64::new(self.failures_reported()))
            .map_or(Ok(()), Err)
    }

    /// Fails once with a write-back error that no call has reported.
    pub(crate) fn report_loss(&self) -> Result<()> {
        self.report_failure(&AtomicU64::new(self.failures_reported()))
    }

    /// See [`Failures::unreported`].
    pub(crate) fn unreported_failure(&self, seen: &AtomicU64) -> Option<FsError> {
        let failures = self.failures.get();
        failures.and_then(|failures| failures.lock().unreported(seen))
    }

    /// See [`Failures::report`].
    pub(crate) fn report_failure(&self, seen: &AtomicU64) -> Result<()> {
        match self.failures.get() {
            Some(_) => self.change_failures(|failures| failures.report(seen)),
            None => Ok(()),
        }
    }

    /// Fails with an unreported write-back error of a file that has no handle left to report it. Fails with EIO for a damaged
    /// draft, which a new name would publish.
    pub(crate) fn check_fit_for_new_name(&self) -> Result<()> {
        if !self.is_directory() && (!self.is_open() || self.only_closing()) {
            self.record_lost_stores();
            self.report_loss()?;
        }
        match self.has_damaged_draft() {
            true => Err(nix::errno::Errno::EIO.into()),
            false => Ok(()),
        }
    }

    /// Whether the file has neither a name nor an open handle.
    pub(crate) fn is_abandoned(&self) -> bool {
        let state = self.state.lock();
        state.unlinked && state.handles == 0
    }

    fn unused(&self) -> bool {
        // Lock order: the buffer before the row.
        let buffer = self.data_if_any();
        if buffer.is_some_and(|data| !data.buffer.lock().is_clean()) {
            return false;
        }
        let has_loss = self.check_no_loss().is_err();
        let state = self.state.lock();
        let referenced = state.lookups > 0
            || (has_loss && !state.unlinked)
            || state.handles > 0
            || state.open_at_om
            || state.tracked
            || state.queued_changes > 0;
        !referenced && self.id != ROOT
    }
}
