//! Invalidation of names and attributes, in memory and in the kernel, before the mount acknowledges a notice.
//!
//! Nothing here waits for a change or, without a deadline, for a lock in the kernel: a system call that holds the lock of
//! a directory may be waiting for this very acknowledgement. See [`crate::kernel::fences`]. Afterwards the directory is
//! contended: its names get no validity, so further changes need no work in the kernel.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use ozone_telemetry::metric;

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::kernel::entries::Entries;
use crate::kernel::fences::{Fences, StaleDirectories};
use crate::kernel::invalidator::Invalidator;
use crate::kernel::own_changes::OwnChanges;
use crate::kernel::{BARRIER, KERNEL_LOCK_TIMEOUT, Stale};

use crate::settings::Settings;
use crate::wire::Change;
use crate::write_back::local_opens::LocalOpens;

/// How long a directory or bucket stays contended after a change.
const CONTENTION_PERIOD: Duration = Duration::from_secs(3);
/// Deadline for a reply to create its inode in the kernel. It may never do so, and is fenced afterwards: its name is
/// invalid on arrival, so each path fetches the attributes again, and an open invalidates them.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The work in the kernel for one list of notices.
#[derive(Default)]
struct Plan {
    attributes: Vec<Arc<Inode>>,
    pages: Vec<Arc<Inode>>,
    names: StaleDirectories,
    /// The directories whose stale names are unknown, and when these expire.
    all_names: Vec<(u64, Duration)>,
    verdict: Verdict,
}

/// The mount's answer to the offers of its directories to other sessions.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(crate) enum Verdict {
    #[default]
    Accepted,
    /// The kernel has valid names in one of them, and cannot drop just these.
    Declined,
}

/// Carries out revocations.
pub(crate) struct Revoker {
    ttl: Duration,

    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    invalidator: Arc<Invalidator>,
    entries: Arc<Entries>,
    fences: Arc<Fences>,
    own_changes: Arc<OwnChanges>,
    local_opens: Arc<LocalOpens>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Revoker {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,

        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        invalidator: &Arc<Invalidator>,
        entries: &Arc<Entries>,
        fences: &Arc<Fences>,
        own_changes: &Arc<OwnChanges>,
        local_opens: &Arc<LocalOpens>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ttl: settings.ttl,

            leases: leases.clone(),
            inodes: inodes.clone(),
            invalidator: invalidator.clone(),
            entries: entries.clone(),
            fences: fences.clone(),
            own_changes: own_changes.clone(),
            local_opens: local_opens.clone(),
            clock: clock.clone(),
        })
    }

    /// Invalidates the names and attributes that `changes` affect. Can be cancelled and repeated.
    pub(crate) async fn invalidate(&self, changes: &[Change]) -> Verdict {
        let mut plan = Plan::default();
        for change in changes.iter().filter(|change| !change.unlinked) {
            if change.joined {
                self.plan_own_changes(change.object_id, &mut plan);
            } else if change.name.is_empty() {
                self.plan_inode(change, &mut plan);
                self.plan_all_names(change, &mut plan);
            } else {
                self.plan_name(change, &mut plan);
            }
        }
        for inode in &plan.attributes {
            self.invalidator.before_invalidation(inode).await;
        }
        self.invalidate_attributes(plan.attributes).await;
        self.fences.invalidate(plan.names).await;
        self.fences.fence_until_expiry(&plan.all_names).await;
        for inode in &plan.pages {
            self.invalidator.before_invalidation(inode).await;
        }
        // Best effort: the kernel can read them again before the change is applied. Another notice follows then.
        let pages = plan.pages.iter().map(|file| vec![Stale::Inode(file.id)]);
        let _ = self
            .invalidator
            .invalidate_within(pages.collect(), &plan.pages, KERNEL_LOCK_TIMEOUT)
            .await;
        let files: Vec<u64> = changes
            .iter()
            .filter(|change| !change.own)
            .map(|change| change.object_id)
            .collect();
        if let Err(error) = self.local_opens.report_any_of(&files).await {
            tracing::warn!(%error, "read delegations ended, but open files could not be reported");
        }
        plan.verdict
    }

    /// Ends the attributes of the inodes, in memory and in the kernel. Their pages and names stay.
    pub(super) async fn drop_attributes(&self, ids: &[u64]) {
        let revocation = |id: &u64| Change {
            object_id: *id,
            revoke: true,
            ..Default::default()
        };
        let _ = self
            .invalidate(&Vec::from_iter(ids.iter().map(revocation)))
            .await;
    }

    /// Ends all leases in memory, and with them the read delegations.
    pub(super) async fn invalidate_all(&self) {
        self.leases.invalidate_all();
        if let Err(error) = self.local_opens.report().await {
            tracing::warn!(%error, "the cache was reset, but open files could not be reported");
        }
    }

    fn plan_inode(&self, change: &Change, plan: &mut Plan) {
        self.inodes.invalidate(change.object_id);
        let Some(inode) = self.inodes.peek(change.object_id) else {
            return;
        };
        let has_pages = change.own || !inode.has_no_pages();
        if !change.own {
            inode.kernel_view.lock().revoke(self.leases.next_epoch());
            if change.content && has_pages && inode.uses_page_cache() && !inode.defer_invalidation()
            {
                plan.pages.push(inode.clone());
            }
        }
        // A needless invalidation does harm: the kernel discards the size in replies that are in flight.
        let cached = inode.kernel_view.lock().take_cached();
        if cached || (has_pages && !change.revoke) || !self.ttl.is_zero() {
            plan.attributes.push(inode);
        }
    }

    fn plan_all_names(&self, change: &Change, plan: &mut Plan) {
        if let Some(dir) = self
            .inodes
            .peek(change.object_id)
            .filter(|it| change.all_names && it.is_directory())
        {
            let mut names = dir.names().lock();
            names.invalidate_all(self.leases.next_epoch());
            names.contended_until = self.clock.monotonic() + CONTENTION_PERIOD;
            match self.entries.expiry(&names) {
                Some(_) if change.offered => plan.verdict = Verdict::Declined,
                Some(expiry) => plan.all_names.push((dir.id, expiry)),
                None => {}
            }
        }
    }

    fn plan_name(&self, change: &Change, plan: &mut Plan) {
        let Some(dir) = self.inodes.peek(change.object_id) else {
            return;
        };

        let now = self.clock.monotonic();
        if change.own {
            // Otherwise each new directory would cost a fence.
            self.entries
                .contend(dir.children().bucket_id, now + CONTENTION_PERIOD);
        }
        let mut names = dir.names().lock();
        match change.own {
            true => names.invalidate(&change.name, self.leases.next_epoch()),
            false => names.revoke(&change.name, self.leases.next_epoch()),
        }
        let was_quiet =
            std::mem::replace(&mut names.contended_until, now + CONTENTION_PERIOD) <= now;
        let expiry = self.entries.expiry(&names);
        drop(names);
        // Removing an expired entry lets the kernel free its inode.
        if expiry.is_some() || (!change.own && (was_quiet || !self.ttl.is_zero())) {
            // An invalidation after the call would unhash the entry that it has made.
            let name = match change.own && self.own_changes.is_changing(dir.id, &change.name) {
                true => Bytes::from_static(BARRIER),
                false => change.name.clone(),
            };
            plan.names.add(&dir, name, expiry);
        }
    }

    /// Plans the invalidations for another client entering `bucket`; see [`crate::kernel::own_changes`].
    fn plan_own_changes(&self, bucket: u64, plan: &mut Plan) {
        let changes = self.own_changes.changed_inodes();
        let inodes = changes.all.iter().filter_map(|id| self.inodes.peek(*id));
        for inode in inodes.filter(|inode| inode.children().bucket_id == bucket) {
            let in_flight = changes.in_flight.contains(&inode.id);
            if in_flight {
                inode.invalidate();
            }
            if inode.is_directory() {
                let mut names = inode.names().lock();
                if in_flight {
                    names.invalidate_all(self.leases.next_epoch());
                }
                if let expiry @ Some(_) = self.entries.expiry(&names) {
                    plan.names.add(&inode, Bytes::from_static(BARRIER), expiry);
                }
            }
            plan.attributes.push(inode);
        }
    }

    async fn invalidate_attributes(&self, mut inodes: Vec<Arc<Inode>>) {
        let Some(kernel) = self.invalidator.kernel() else {
            return;
        };
        let deadline = self.clock.monotonic() + IN_FLIGHT_TIMEOUT;
        loop {
            inodes.retain(|inode| {
                let found = kernel.invalidate_attributes(inode.id);
                let awaited = !found && inode.is_in_kernel();
                let mut kernel_view = inode.kernel_view.lock();
                kernel_view.offered &= awaited;
                kernel_view.offered
            });
            if inodes.is_empty() {
                return;
            }
            if self.clock.monotonic() >= deadline {
                metrics::counter!(metric::TIME_ASSUMPTION_BREACHES, "assumption" => "reply_in_flight").increment(1);
                for inode in inodes {
                    inode.kernel_view.lock().overtake_offer();
                }
                return self.entries.expire_all_names().await;
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }
}
