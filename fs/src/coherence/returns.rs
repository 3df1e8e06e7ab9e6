//! Returns the leases that the mount no longer uses (docs/design/caching.md).
//!
//! A return names a reply of the OM, and ends only the leases from before it. The mount first stops using those in memory,
//! also in replies that are still on their way, and then waits until the kernel's names and attributes have expired. So a
//! return unhashes no name. A small directory that changes goes back at once, behind a [fence](crate::kernel::fences).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ozone_client::model::grants::SNAPSHOT_NAMES;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::table::{InodeTable, Uncached};
use crate::cache::leases::Leases;
use crate::coherence::revoke::Revoker;
use crate::kernel::SLACK;
use crate::kernel::fences::Fences;
use crate::wire::{RenewLeasesResponse, ReturnedLeases};

/// A directory is returned after so many rounds of notices during which no program has used it.
const UNUSED_NOTICES: u8 = 3;
/// Most entries of a directory that is returned while the kernel has valid names of it.
const MAX_FENCED: usize = 250;
/// Pacing of the return of uncached inodes. It voids the leases of some other replies of this age, which are rare.
const UNCACHED_DELAY: Duration = Duration::from_secs(1);
/// A renewal takes no further list once it has this many leases.
const MAX_RETURNED: usize = 20_000;
/// No further uncached inodes are taken while this many leases wait for their return.
const MAX_WAITING: usize = 200_000;

/// Leases that wait for their return.
struct Waiting {
    /// On the clock of leases.
    due: Duration,
    /// The epoch after the reply that `returned` names.
    epoch: u64,
    /// They join `returned` unless they are cached by then.
    uncached: Vec<Uncached>,
    returned: ReturnedLeases,
}

impl Waiting {
    fn len(&self) -> usize {
        self.uncached.len() + count(&self.returned)
    }
}

fn count(returned: &ReturnedLeases) -> usize {
    returned.files.len() + returned.directories.len() + returned.open_files.len()
}

/// Whether the reply ends the lease on the names of snapshots.
pub(super) fn revokes_snapshot_names(renewal: &RenewLeasesResponse) -> bool {
    let noticed = renewal.invalidations.iter().map(|it| &it.object_id);
    noticed
        .chain(&renewal.wanted_back)
        .any(|id| *id == SNAPSHOT_NAMES)
}

/// Chooses the leases to return with each renewal.
pub(crate) struct Returns {
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    revoker: Arc<Revoker>,
    fences: Arc<Fences>,
    /// The clock of the validity of names.
    clock: Arc<dyn Clock>,
    /// The longest lease that the OM has given, and so the longest validity in the kernel.
    lease: Duration,
    /// Their leases are older than the next reply.
    uncached: Vec<Uncached>,
    waiting: Vec<Waiting>,
}

#[boxed_async]
impl Returns {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        revoker: &Arc<Revoker>,
        fences: &Arc<Fences>,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        Self {
            leases: leases.clone(),
            inodes: inodes.clone(),
            revoker: revoker.clone(),
            fences: fences.clone(),
            clock: clock.clone(),
            lease: Duration::ZERO,
            uncached: Vec::new(),
            waiting: Vec::new(),
        }
    }

    /// Drops the returns that wait. Their leases have ended with a cache reset, or with the session.
    pub(crate) fn clear(&mut self) {
        self.waiting.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.uncached.is_empty() && self.waiting.is_empty()
    }

    /// Gives up leases after the notices in a reply have been handled.
    pub(crate) async fn collect(&mut self, renewal: &RenewLeasesResponse) {
        self.lease = self.lease.max(Duration::from_millis(renewal.lease_ms));
        let number = renewal.seq;
        let changed = renewal.invalidations.iter();
        let changed = changed.filter(|it| !it.own && !it.name.is_empty());
        let changed = BTreeSet::from_iter(changed.map(|it| it.object_id));
        let unused = Vec::from_iter(changed.into_iter().flat_map(|dir| self.unused_in(dir)));
        if let Some(returned) = self.give_up(number, unused.clone(), Vec::new()) {
            // Only now, when the kernel can get no further validity.
            let in_kernel = unused.iter().filter(|it| !self.validity(it).is_zero());
            let ids = Vec::from_iter(in_kernel.map(|it| it.id));
            self.revoker.drop_attributes(&ids).await;
            let due = Duration::ZERO;
            self.waiting.push(Waiting { due, ..returned });
        }

        let (mut cached, mut uncached) = (Vec::new(), std::mem::take(&mut self.uncached));
        let has_room = self.waiting.iter().map(Waiting::len).sum::<usize>() < MAX_WAITING;
        let room = MAX_RETURNED * usize::from(has_room);
        let kept = self.inodes.take_kept(room).into_iter();
        let kept = kept.filter(|id| self.inodes.peek(*id).is_some());
        // A mount that has stopped reading snapshots need not hear of each deletion.
        let names = revokes_snapshot_names(renewal).then_some(SNAPSHOT_NAMES);
        for id in renewal.wanted_back.iter().copied().chain(kept).chain(names) {
            match self.inodes.peek(id) {
                // The OM will ask again.
                Some(inode) if inode.has_queued_changes() => {}
                Some(inode) => cached.push(inode),
                None => uncached.push(Uncached { id, is_file: false }),
            }
        }
        let returned = self.give_up(number, cached, uncached);
        self.waiting.extend(returned);
        self.uncached = self.inodes.take_uncached(room);
    }

    /// Returns the leases for the next renewal.
    pub(crate) fn take_due(&mut self) -> Vec<ReturnedLeases> {
        let (now, mut taken) = (self.leases.now(), 0);
        let due = self.waiting.extract_if(.., |it| {
            let is_taken = it.due <= now && taken < MAX_RETURNED;
            taken += usize::from(is_taken) * it.len();
            is_taken
        });
        let complete = |mut it: Waiting| {
            for Uncached { id, is_file } in it.uncached {
                match self.inodes.exclude(id, it.epoch) {
                    true if is_file => it.returned.files.push(id),
                    true => it.returned.directories.push(id),
                    false => {}
                }
            }
            it.returned
        };
        due.map(complete).filter(|it| count(it) > 0).collect()
    }

    /// Counts the notices for a directory. If no program uses it, returns it with its unused files.
    fn unused_in(&self, id: u64) -> Vec<Arc<Inode>> {
        let Some(dir) = self.inodes.peek(id) else {
            return Vec::new();
        };
        let is_unused = |inode: &Inode| !inode.is_open() && !inode.has_queued_changes();
        // Each notice ends the directory's attributes in the kernel, so each path through it makes a call.
        let notices = dir.names().lock().count_notice();
        if notices < UNUSED_NOTICES || !is_unused(&dir) {
            return Vec::new();
        }
        let (mut names, now) = (dir.names().lock(), self.clock.monotonic());
        let (entries, expiry) = (names.inodes(), names.valid_until);
        let mut valid = None;
        if now < expiry {
            valid = names.kernel_entries(now, MAX_FENCED);
            if valid.is_none() || !self.fences.stops_all_paths() {
                return Vec::new();
            }
        }
        // Under the same lock, so that the kernel gets no further name from this cache.
        names.invalidate_all(self.leases.next_epoch());
        drop(names);
        if let Some(valid) = valid {
            self.fences.fence_returned(id, valid, expiry);
        }
        let files = entries.into_iter().filter_map(|id| self.inodes.peek(id));
        let files = files.filter(|it| !it.is_directory() && is_unused(it));
        files.chain([dir]).collect()
    }

    /// Stops using the leases from before the reply `number`. Their return is due when they have expired in the kernel.
    fn give_up(
        &self,
        number: u64,
        cached: Vec<Arc<Inode>>,
        uncached: Vec<Uncached>,
    ) -> Option<Waiting> {
        if cached.is_empty() && uncached.is_empty() {
            return None;
        }
        let mut wait = UNCACHED_DELAY * u32::from(!uncached.is_empty());
        let mut returned = ReturnedLeases {
            number,
            ..Default::default()
        };
        for id in cached.into_iter().map(|it| it.id) {
            self.inodes.invalidate(id);
            // Again, because it may have been evicted and cached anew.
            let Some(inode) = self.inodes.peek(id) else {
                continue;
            };
            // No notice will report a rename by another client.
            inode.kernel_view.lock().revoke(self.leases.next_epoch());
            if inode.is_directory() {
                inode
                    .names()
                    .lock()
                    .invalidate_all(self.leases.next_epoch());
                returned.directories.push(id);
            } else if inode.is_open_or_opening() {
                returned.open_files.push(id);
            } else {
                returned.files.push(id);
            }
            wait = wait.max(self.validity(&inode));
        }
        Some(Waiting {
            due: self.leases.now() + wait,
            epoch: self.leases.next_epoch(),
            uncached,
            returned,
        })
    }

    /// Returns for how long the kernel may still use the inode's attributes, or names in it.
    fn validity(&self, inode: &Inode) -> Duration {
        let attributes = match inode.kernel_view.lock().cached_at_ms {
            0 => Duration::ZERO,
            given => Duration::from_millis(given) + self.lease + SLACK,
        };
        let names = match inode.is_directory() {
            true => inode.names().lock().valid_until,
            false => Duration::ZERO,
        };
        let names = names.saturating_sub(self.clock.monotonic());
        attributes.saturating_sub(self.leases.now()).max(names)
    }
}
