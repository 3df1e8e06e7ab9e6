//! Drops the pages of open files when the mount has lost the OM for long.
//!
//! The kernel serves cached pages without a call. Suppose that a service on mount A keeps `flag` open, A loses the network, and
//! mount B overwrites the file. The OM holds B's write until the end of A's [`PAGE_LEASE`]. A drops its pages before that, so
//! the next read of the service reaches the mount and waits for the OM. If A's server is stopped or dead, its
//! [guard](crate::mount::watchdog) drops them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_client::model::grants::PAGE_LEASE;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;

use crate::cache::handles::HandleTable;
use crate::cache::inode::Inode;
use crate::cache::leases::Leases;
use crate::kernel::invalidator::Invalidator;
use crate::ledger::Ledger;
use crate::session::tasks::Tasks;

/// Pages stay for this long after the end of a lease, which itself lasts a second.
/// Assumption: the remaining three seconds suffice to drop them, also for the guard.
const KEPT_TIME: Duration = PAGE_LEASE.saturating_sub(Duration::from_secs(4));
/// The guard takes over when this task is so late.
const GUARD_DELAY: Duration = Duration::from_secs(1);
/// Pacing of the checks. A mount without a lease looks for pages that were filled since the last one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Ends the pages of open files in time.
pub(crate) struct PageLease {
    pub(crate) leases: Arc<Leases>,
    pub(crate) handles: Arc<HandleTable>,
    pub(crate) invalidator: Arc<Invalidator>,
    pub(crate) ledger: Ledger,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) tasks: Tasks,
}

#[boxed_async]
impl PageLease {
    /// Never returns.
    pub(crate) async fn run(&self) {
        // The files that have lost their pages since the last lease, each with its reads and writes until then.
        let (began, mut dropped) = (self.leases.now(), HashMap::new());
        loop {
            let mut next = self.leases.last_end().max(began) + KEPT_TIME;
            let now = self.leases.now();
            if now < next {
                dropped.clear();
            } else {
                let mut files = self.handles.open_files();
                let before = std::mem::take(&mut dropped);
                files.retain(|file| {
                    let fills = file.page_fills();
                    dropped.insert(file.id, fills).is_none() && before.get(&file.id) != Some(&fills)
                });
                self.drop_pages(files);
                next = now + CHECK_INTERVAL;
            }
            self.ledger.set_watchdog(next + GUARD_DELAY);
            // A sleep does not count the time for which the machine is suspended.
            self.clock.sleep(CHECK_INTERVAL.min(next - now)).await;
        }
    }

    fn drop_pages(&self, mut files: Vec<Arc<Inode>>) {
        files.retain(|file| !file.has_no_pages());
        if files.is_empty() {
            return;
        }
        tracing::info!(
            files = files.len(),
            "the OM does not answer: dropping the pages of open files"
        );
        let invalidator = self.invalidator.clone();
        self.tasks.spawn("page-lease", async move {
            files
                .iter()
                .for_each(|it| invalidator.drop_behind_locked(it.id));
            invalidator.invalidate_files(files.into_iter()).await;
        });
    }
}
