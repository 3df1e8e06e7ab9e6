//! Prefetches delegations for a program that changes one existing directory after another, as `tar x` and `rm -r` do.
//! Each directory would otherwise cost three requests in a row, which also wait while the OM applies a batch.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};

use super::{Answer, DirectoryDelegations, TIMEOUT};
use crate::cache::inode::Inode;
use crate::cache::names::CachedName;
use crate::wire::InodeRef;

/// A prefetch starts when changes have waited for this many subdirectories of one parent, and at each doubling.
const MIN_SERIES: usize = 4;
/// A longer pause ends a series.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Most parents that are remembered, and most subdirectories of each.
const MAX_PARENTS: usize = 1000;
const MAX_SERIES: usize = 32;
/// Most directories in one prefetch, and its requests in flight.
const MAX_SIBLINGS: usize = 64;
const CONCURRENCY: usize = 32;

/// By parent: the time of the last grant, and the subdirectories that were granted.
#[derive(Default)]
pub(super) struct Series(HashMap<u64, (Duration, HashSet<u64>)>);

impl Series {
    /// Records a grant. Returns whether a prefetch is due.
    fn extend(&mut self, parent: u64, dir: u64, now: Duration) -> bool {
        if self.0.len() >= MAX_PARENTS {
            self.0.clear();
        }
        let (last, granted) = self.0.entry(parent).or_default();
        if std::mem::replace(last, now) + MAX_PAUSE < now {
            granted.clear();
        }
        granted.len() < MAX_SERIES
            && granted.insert(dir)
            && granted.len() >= MIN_SERIES
            && granted.len().is_power_of_two()
    }
}

impl DirectoryDelegations {
    /// Called after a change has waited for the delegation of `dir`.
    pub(super) fn prefetch_siblings(self: &Arc<Self>, dir: &Inode) {
        let (above, now) = (dir.parent(), self.clock.monotonic());
        if above.bucket_id == 0 || !self.series.lock().extend(above.parent_id, dir.id, now) {
            return;
        }
        let Some(parent) = self.inodes.peek(above.parent_id) else {
            return;
        };
        let (this, name) = (self.clone(), dir.reference().name);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = this.prefetch_children(&parent, &name) => {}
                () = this.clock.sleep(TIMEOUT) => {}
            }
        });
    }

    /// Begins with the subdirectories that follow the name `after`.
    async fn prefetch_children(&self, parent: &Inode, after: &[u8]) {
        // A listing would recall the subdirectories from other mounts.
        let Ok(Answer::Granted(mut children)) = self.ask(parent, 0).await else {
            return;
        };
        children.retain(|child| !self.queue.is_delegated(child.object_id));
        children.sort_by_key(|child| child.name[..] <= *after);
        children.truncate(MAX_SIBLINGS);
        stream::iter(children)
            .for_each_concurrent(CONCURRENCY, |child| self.prefetch(parent, child))
            .await;
    }

    async fn prefetch(&self, parent: &Inode, child: InodeRef) {
        let named = parent.names().lock().find(&child.name, &self.leases);
        if named != CachedName::Inode(child.object_id) || self.queue.is_delegated(child.object_id) {
            return;
        }
        let dir = self.inodes.expect_directory(child);
        if let Err(error) = self.ask(&dir, 0).await {
            tracing::debug!(directory = dir.id, %error, "cannot prefetch a delegation");
        }
    }
}
