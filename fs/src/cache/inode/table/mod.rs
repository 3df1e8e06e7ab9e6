//! The table of live inodes that the kernel, a handle or a buffered change refers to.
//!
//! An inode number is the object id. Requests to the OM name an inode by location and id, so the table updates
//! locations when this mount renames or unlinks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dashmap::DashMap;
use dashmap::mapref::entry::Entry;
use nix::errno::Errno;
use parking_lot::Mutex;

use crate::cache::alias::KernelView;
use crate::cache::inode::failures::FailuresRecord;
use crate::cache::inode::record::NodeRecord;
use crate::cache::inode::{Context, Inode, ROOT, ROOT_DIR};
use crate::cache::invalidations::Invalidations;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::cache::names::CachedName;
use crate::cache::page_bases::PageBases;
use crate::errno::{FsError, Result};
use crate::ledger::{Kind, Ledger};
use crate::wire;

/// Ends a walk towards the root, because stale locations can form a cycle.
pub(crate) const MAX_DEPTH: usize = 4096;
/// Most inodes that wait for the return of their leases. The OM asks for further ones when it needs the room.
const MAX_UNCACHED: usize = 250_000;

/// An inode on which the mount may have a lease, although it is not in the table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Uncached {
    pub(crate) id: u64,
    /// False if it may be a directory with files.
    pub(crate) is_file: bool,
}

pub(crate) struct InodeTable {
    inodes: DashMap<u64, Arc<Inode>>,
    leases: Arc<Leases>,
    context: Arc<Context>,
    /// An inode gets no lease from a request that is older than its last invalidation.
    invalidations: Invalidations,
    /// Number of inodes that were ever added. Serves as the clock for eviction.
    inserts: AtomicU64,
    /// Locked last.
    uncached: Mutex<Vec<Uncached>>,
    /// The leased files that the last eviction has left, because the kernel refers to them.
    kept: Mutex<Vec<u64>>,
}

impl InodeTable {
    /// Returns a table that contains only `/`.
    pub(crate) fn new(root: wire::InodeRow, leases: Arc<Leases>, ledger: Ledger) -> Self {
        let location = wire::InodeRef {
            dir: Some(ROOT_DIR),
            name: Bytes::new(),
            object_id: ROOT,
        };
        let context = Arc::new(Context {
            leases: leases.clone(),
            bases: PageBases::new(ledger.clone()),
            ledger,
            appending: Default::default(),
        });
        let inodes = DashMap::new();
        inodes.insert(ROOT, Arc::new(Inode::new(location, root, context.clone())));
        Self {
            inodes,
            leases,
            context,
            invalidations: Invalidations::default(),
            inserts: AtomicU64::new(0),
            uncached: Mutex::default(),
            kept: Mutex::default(),
        }
    }

    /// Adds the inodes of the last server, without a lease and with incomplete rows. Returns their numbers.
    pub(crate) fn restore(&self) -> Vec<u64> {
        let (ledger, mut restored) = (&self.context.ledger, Vec::new());
        for (id, record) in ledger.all::<NodeRecord>(Kind::Node) {
            if id != ROOT {
                let (location, row) = record.to_wire(id);
                let inode = self.new_inode(location, row);
                inode.restore_node(&record);
                self.inodes.insert(id, inode);
                restored.push(id);
            }
        }
        for (id, record) in ledger.all::<FailuresRecord>(Kind::Failures) {
            match self.peek(id) {
                Some(inode) => inode.restore_failures(&record),
                None => ledger.remove(Kind::Failures, id),
            }
        }
        restored
    }

    /// Whether any cached inode `matches`. Scans the whole table.
    pub(crate) fn any(&self, matches: impl Fn(&Inode) -> bool) -> bool {
        self.inodes.iter().any(|entry| matches(entry.value()))
    }

    /// Fails with ESTALE if the inode is not cached.
    pub(crate) fn get(&self, ino: u64) -> Result<Arc<Inode>> {
        self.peek(ino).ok_or_else(|| Errno::ESTALE.into())
    }

    pub(crate) fn peek(&self, ino: u64) -> Option<Arc<Inode>> {
        self.inodes.get(&ino).map(|found| found.value().clone())
    }

    /// Returns the inode and the directories above it, by their cached locations and as far as they are cached.
    pub(crate) fn ancestors(&self, ino: u64) -> impl Iterator<Item = Arc<Inode>> {
        let parent = |it: &Arc<Inode>| {
            self.peek(it.parent().parent_id)
                .filter(|dir| dir.id != it.id)
        };
        std::iter::successors(self.peek(ino), parent).take(MAX_DEPTH)
    }

    /// Returns the locations of the [`ancestors`](Self::ancestors) below the root of their bucket, if a lease proves each name.
    pub(crate) fn leased_path(
        &self,
        ancestors: impl IntoIterator<Item = Arc<Inode>>,
    ) -> Option<Vec<wire::InodeRef>> {
        let mut path: Vec<wire::InodeRef> = Vec::new();
        for inode in ancestors {
            if let Some(child) = path.last()
                && inode.names().lock().find(&child.name, &self.leases)
                    != CachedName::Inode(child.object_id)
            {
                return None;
            }
            let location = inode.reference();
            if location.dir?.bucket_id == 0 {
                return Some(path);
            }
            path.push(location);
        }
        None
    }

    /// Returns the epoch for a request that is about to be sent.
    pub(crate) fn request_epoch(&self) -> RequestEpoch {
        self.leases.request_epoch()
    }

    /// Invalidates an inode, which need not be cached yet.
    pub(crate) fn invalidate(&self, ino: u64) {
        // Updates the epoch first: a concurrent insert either sees it or is found below.
        self.invalidations.record(ino, self.leases.next_epoch());
        if let Some(inode) = self.peek(ino) {
            inode.invalidate();
        }
    }

    /// Notes the inodes of a reply that are not cached, so that their leases are returned.
    pub(crate) fn note_uncached(&self, found: &[wire::Inode]) {
        let rows = found.iter().filter_map(|it| it.row.as_ref());
        for row in rows.filter(|row| !self.inodes.contains_key(&row.object_id)) {
            self.push_uncached(row.object_id, row.kind() != wire::InodeKind::Directory);
        }
    }

    fn push_uncached(&self, id: u64, is_file: bool) {
        let mut uncached = self.uncached.lock();
        if uncached.len() < MAX_UNCACHED {
            uncached.push(Uncached { id, is_file });
        }
    }

    /// Removes up to `limit` of the inodes that were evicted or [noted](Self::note_uncached). Some may be cached again.
    pub(crate) fn take_uncached(&self, limit: usize) -> Vec<Uncached> {
        take_last(&mut self.uncached.lock(), limit)
    }

    /// Removes up to `limit` of the files that are beyond the size of the cache, but still in it. Before Linux 6.18, the
    /// kernel forgets an inode only when it needs the memory.
    pub(crate) fn take_kept(&self, limit: usize) -> Vec<u64> {
        take_last(&mut self.kept.lock(), limit)
    }

    /// Keeps the requests from before `epoch` from caching the inode under a lease. Returns false if it is cached already.
    pub(crate) fn exclude(&self, ino: u64, epoch: u64) -> bool {
        // In this order, as in `invalidate`.
        self.invalidations.record(ino, epoch);
        !self.inodes.contains_key(&ino)
    }

    /// Caches the inode in the reply to a request that was sent at `issued`, and counts one kernel lookup.
    pub(crate) fn insert(&self, found: wire::Inode, issued: RequestEpoch) -> Result<Arc<Inode>> {
        self.add(found, issued, 1)
    }

    /// Like [`insert`](Self::insert), for an inode that the kernel does not receive.
    pub(crate) fn insert_unreferenced(
        &self,
        found: wire::Inode,
        issued: RequestEpoch,
    ) -> Result<()> {
        self.add(found, issued, 0).map(drop)
    }

    /// Returns the directory at `location`. If it is not cached, adds it with a blank row and without a lease, so that it
    /// receives the invalidations that overtake its first reply.
    pub(crate) fn expect_directory(&self, location: wire::InodeRef) -> Arc<Inode> {
        let row = wire::InodeRow {
            object_id: location.object_id,
            kind: wire::InodeKind::Directory.into(),
            ..Default::default()
        };
        let entry = self.inodes.entry(location.object_id);
        let entry = entry.or_insert_with(|| self.new_inode(location, row));
        entry.value().clone()
    }

    /// Returns an inode that takes no lease from any reply that an invalidation has overtaken. The caller locks its entry.
    fn new_inode(&self, location: wire::InodeRef, row: wire::InodeRow) -> Arc<Inode> {
        let inode = Inode::new(location, row, self.context.clone());
        let mut state = inode.state.lock();
        state.last_used = self.inserts.fetch_add(1, Ordering::Relaxed);
        state.invalidated_at = self.invalidations.last(inode.id);
        drop(state);
        Arc::new(inode)
    }

    fn add(&self, found: wire::Inode, issued: RequestEpoch, lookups: u64) -> Result<Arc<Inode>> {
        let (leased, read_delegated) = (found.leased, found.read_delegated);
        let (Some(location), Some(row)) = (found.r#ref, found.row) else {
            return Err(FsError::from(Errno::EPROTO));
        };
        let id = location.object_id;
        match self.inodes.entry(id) {
            Entry::Vacant(vacant) => {
                let inode = self.new_inode(location, row);
                let mut state = inode.state.lock();
                state.lookups = lookups;
                state.accept_lease(leased, read_delegated, issued);
                if lookups > 0 {
                    inode.record_node(&state);
                }
                drop(state);
                vacant.insert(inode.clone());
                Ok(inode)
            }
            Entry::Occupied(occupied) => {
                let inode = occupied.get().clone();
                let update = wire::Inode {
                    row: Some(row),
                    leased,
                    read_delegated,
                    ..Default::default()
                };
                inode.update_from_read(update, issued);
                let mut state = inode.state.lock();
                state.lookups += lookups;
                state.last_used = self.inserts();
                if state.moved <= issued.epoch && id != ROOT {
                    state.dir = location.dir.unwrap_or(ROOT_DIR);
                    state.name = location.name;
                    state.unlinked = false;
                }
                if state.lookups > 0 {
                    inode.record_node(&state);
                }
                drop(state);
                Ok(inode)
            }
        }
    }

    /// Returns the inode and counts one kernel lookup, if the inode is cached under a valid lease.
    pub(crate) fn lookup_leased(&self, ino: u64) -> Option<Arc<Inode>> {
        self.lookup_if(ino, Inode::is_leased)
    }

    /// Returns the inode and counts one kernel lookup, if the inode is cached and `is_usable`.
    pub(crate) fn lookup_if(
        &self,
        ino: u64,
        is_usable: impl FnOnce(&Inode) -> bool,
    ) -> Option<Arc<Inode>> {
        let entry = self.inodes.get(&ino)?;
        let inode = entry.value().clone();
        if !is_usable(&inode) {
            return None;
        }
        // `entry` locks the map, so the inode cannot be evicted meanwhile.
        let mut state = inode.state.lock();
        (state.lookups, state.last_used) = (state.lookups + 1, self.inserts());
        inode.record_node(&state);
        drop(state);
        Some(inode)
    }

    /// Returns the inode if it is cached, and marks it as open at the OM, so that it stays cached until its release.
    pub(crate) fn mark_open_at_om(&self, ino: u64) -> Option<Arc<Inode>> {
        // `entry` locks the map, so the inode cannot be evicted meanwhile.
        let entry = self.inodes.get(&ino)?;
        entry.mark_open_at_om();
        Some(entry.value().clone())
    }

    /// Subtracts `count` lookups (FUSE FORGET).
    pub(crate) fn forget(&self, ino: u64, count: u64) {
        if let Some(inode) = self.peek(ino) {
            let mut state = inode.state.lock();
            // The kernel counts the entries that the mount returns. Only the root has a reference without one.
            debug_assert!(
                ino == ROOT || count <= state.lookups,
                "the mount returned inode {ino} without counting the lookup"
            );
            state.lookups = state.lookups.saturating_sub(count);
            if state.lookups == 0 {
                *inode.kernel_view.lock() = KernelView::default();
            }
            inode.record_node(&state);
        }
        self.drop_unused(ino);
    }

    /// Evicts the inode unless it is referenced, open at the OM, or has uncommitted changes or an unreported loss.
    pub(crate) fn drop_unused(&self, ino: u64) {
        self.inodes.remove_if(&ino, |_, inode| {
            let unused = inode.unused();
            if unused {
                // A reply that is older than this mount's last change must not bring the inode back with a lease.
                let changed = inode.state.lock().changed;
                self.invalidations.record(ino, changed);
                inode.remove_records();
                // A removed directory has no files, and only in an object store can its id come back.
                let is_gone = inode.is_unlinked() && !inode.is_in_object_store();
                self.push_uncached(ino, is_gone || !inode.is_directory());
            }
            unused
        });
    }

    pub(crate) fn len(&self) -> usize {
        self.inodes.len()
    }

    /// Returns the number of inodes that were ever added.
    pub(crate) fn inserts(&self) -> u64 {
        self.inserts.load(Ordering::Relaxed)
    }

    /// Evicts all but the `keep` most recently used inodes. Returns those among them that are still referenced. Scans
    /// the whole table.
    pub(crate) fn evict_oldest(&self, keep: usize) -> Vec<u64> {
        let by_age = self.inodes.iter();
        let mut by_age: Vec<_> = by_age.map(|i| (i.state.lock().last_used, i.id)).collect();
        by_age.sort_unstable();
        by_age.truncate(by_age.len().saturating_sub(keep));
        let oldest = by_age.into_iter().map(|(_, ino)| ino);
        let remains = |ino: &u64| {
            self.drop_unused(*ino);
            self.inodes.contains_key(ino)
        };
        let referenced = Vec::from_iter(oldest.filter(remains));
        let has_unused_lease =
            |it: Arc<Inode>| !it.is_directory() && !it.is_open() && it.is_leased();
        let kept = referenced.iter().copied();
        *self.kept.lock() =
            Vec::from_iter(kept.filter(|id| self.peek(*id).is_some_and(has_unused_lease)));
        referenced
    }

    /// Updates the location after a rename by this mount.
    pub(crate) fn moved(&self, ino: u64, dir: wire::DirRef, name: Bytes) {
        let Some(inode) = self.peek(ino) else { return };
        let mut state = inode.state.lock();
        (state.dir, state.name, state.moved) = (dir, name, self.leases.next_epoch());
        (state.invalidated_at, state.leased) = (state.moved, 0);
        inode.record_node(&state);
    }

    /// Records that a link was removed and `left` links remain.
    pub(crate) fn record_unlink(&self, ino: u64, left: u32) {
        let Some(inode) = self.peek(ino) else { return };
        let mut state = inode.state.lock();
        state.row.nlink = left;
        state.unlinked = left == 0;
        state.moved = self.leases.next_epoch();
        (state.invalidated_at, state.leased) = (state.moved, 0);
        inode.record_node(&state);
    }

    /// Returns the directory whose delegation covers the inode's row: a directory itself, or else the one that provably has
    /// its only name. The cached location alone may be out of date.
    pub(crate) fn home(&self, inode: &Inode) -> Option<u64> {
        let state = inode.state.lock();
        if state.row.kind() == wire::InodeKind::Directory {
            return Some(inode.id);
        }
        if state.row.nlink != 1 || !self.leases.is_valid(state.leased) {
            return None;
        }
        let (dir, name, is_new) = (
            state.dir.parent_id,
            state.name.clone(),
            state.create_unanswered,
        );
        drop(state);
        let cached = self.peek(dir)?.names().lock().find(&name, &self.leases);
        (cached == CachedName::Inode(inode.id) || (is_new && cached == CachedName::Unknown))
            .then_some(dir)
    }

    /// Ends the overdue split appends. The next server would delay a recall for each of their records.
    pub(crate) fn expire_appends(&self, now: Duration) {
        let mut files = std::mem::take(&mut *self.context.appending.lock());
        files.retain(|id| {
            self.peek(*id)
                .is_some_and(|it| it.keep_or_expire_append(now))
        });
        self.context.appending.lock().append(&mut files);
    }

    /// Finds an inode with an unreported loss by location. Scans the whole table.
    pub(crate) fn lost_at(&self, dir: &wire::DirRef, name: &[u8]) -> Option<Arc<Inode>> {
        self.inodes
            .iter()
            .map(|entry| entry.value().clone())
            .find(|inode| {
                (inode.check_no_loss().is_err() || inode.has_damaged_draft())
                    && inode.is_at(dir, name)
            })
    }

    /// Returns the directories that are cached, or that hold a cached inode.
    pub(crate) fn directories(&self) -> std::collections::HashSet<u64> {
        let of = |it: &Inode| {
            [
                Some(it.parent().parent_id),
                it.is_directory().then_some(it.id),
            ]
        };
        self.inodes
            .iter()
            .flat_map(|it| of(&it))
            .flatten()
            .collect()
    }

    /// Returns the inodes that are open, on this mount or at the OM.
    pub(crate) fn open(&self) -> Vec<Arc<Inode>> {
        self.inodes
            .iter()
            .map(|entry| entry.value().clone())
            .filter(|inode| inode.is_open_at_om() || inode.is_open())
            .collect()
    }
}

fn take_last<T>(list: &mut Vec<T>, limit: usize) -> Vec<T> {
    let left = list.len().saturating_sub(limit);
    let taken = list.split_off(left);
    list.shrink_to(2 * left);
    taken
}

#[cfg(test)]
mod tests;
