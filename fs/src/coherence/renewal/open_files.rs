//! The pages of open files after a cache reset. Other files are revalidated when they are opened.
//!
//! If all mounts dropped those pages for a new leader, they would all fetch their files again at once. The mount therefore
//! asks the OM for the file's version, as the next read would. If the pages have that version, that read would only fetch
//! the same bytes. A new leader answers during its grace period, after other mounts have sent their writes to the file.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::clock::Clock;
use tokio::sync::Semaphore;

use crate::cache::inode::Inode;
use crate::kernel::invalidator::Invalidator;
use crate::session::requests::Requests;

/// Most requests in flight. The files that were read last come first.
const MAX_CHECKS: usize = 64;
/// Deadline of all requests, after which the pages are dropped. One may wait for a mount that waits for this reset.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Invalidates the attributes of `files`, and their pages unless the OM confirms their version.
pub(crate) async fn revalidate(
    mut files: Vec<Arc<Inode>>,
    requests: &Requests,
    invalidator: &Arc<Invalidator>,
    clock: &dyn Clock,
) {
    files.sort_by_cached_key(|file| Reverse(last_read(file)));
    let (mut checks, turns) = (Vec::new(), &Semaphore::new(MAX_CHECKS));
    for file in files {
        checks.push(async move {
            if has_current_pages(&file, requests, turns, clock).await {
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

async fn has_current_pages(
    file: &Inode,
    requests: &Requests,
    turns: &Semaphore,
    clock: &dyn Clock,
) -> bool {
    // A file under hsync grows without a new version. Queued changes make the inode ignore the OM's reply.
    let seems_current = || {
        let version = file.with_row(|row| (row.hsync_client == 0).then_some(row.data_version));
        version.is_some() && version == file.cached() && !file.has_queued_changes()
    };
    if last_read(file).is_none() || !seems_current() {
        return false;
    }
    let check = async {
        let _turn = turns.acquire().await;
        requests.revalidate(file).await
    };
    let is_confirmed = tokio::select! {
        biased;
        reply = check => reply.is_ok(),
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
