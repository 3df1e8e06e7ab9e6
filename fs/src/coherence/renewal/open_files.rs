//! The pages of open files after a lapse of the leases.
//!
//! A full link delays renewals, so a large read makes the leases lapse again and again. Dropping its pages each time would
//! fetch the kernel's read-ahead twice, and keep the link full. The mount therefore asks the OM for the file's version, as
//! the next read would. If the pages have that version, that read would only fetch the same bytes.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::clock::Clock;

use crate::cache::inode::Inode;
use crate::kernel::invalidator::Invalidator;
use crate::session::requests::Requests;

/// Bounds the requests of one reset. The files that were read last may keep their pages.
const MAX_CHECKED_FILES: usize = 256;
/// Deadline of one request, after which the pages are dropped. It may wait for a mount that waits for this reset.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Invalidates the attributes of `files`, and their pages unless the OM confirms their version.
pub(crate) async fn revalidate(
    mut files: Vec<Arc<Inode>>,
    requests: &Requests,
    invalidator: &Arc<Invalidator>,
    clock: &dyn Clock,
) {
    files.sort_by_cached_key(|file| Reverse(last_read(file)));
    let mut checks = Vec::new();
    for (rank, file) in files.into_iter().enumerate() {
        checks.push(async move {
            if rank < MAX_CHECKED_FILES && has_current_pages(&file, requests, clock).await {
                invalidator.before_invalidation(&file).await;
                invalidator.invalidate_attributes(&file);
            } else {
                invalidator.invalidate_file(file).await;
            }
        });
    }
    join_all(checks).await;
}

fn last_read(file: &Inode) -> Option<Duration> {
    file.data_if_any()?.end.lock().last_read
}

async fn has_current_pages(file: &Inode, requests: &Requests, clock: &dyn Clock) -> bool {
    // A file under hsync grows without a new version. Queued changes make the inode ignore the OM's reply.
    let seems_current = || {
        let version = file.with_row(|row| (row.hsync_client == 0).then_some(row.data_version));
        version.is_some() && version == file.cached() && !file.has_queued_changes()
    };
    if last_read(file).is_none() || !seems_current() {
        return false;
    }
    let is_confirmed = tokio::select! {
        biased;
        reply = requests.revalidate(file) => reply.is_ok(),
        () = clock.sleep(CHECK_TIMEOUT) => false,
    };
    if !is_confirmed {
        tracing::debug!(
            inode = file.id,
            "cannot confirm the version of an open file: dropping its pages"
        );
    }
    is_confirmed && seems_current()
}
