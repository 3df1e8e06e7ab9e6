//! The names in `.snapshot` that the mount has a lease on. Each path into a snapshot passes one.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::cache::leases::{Leases, RequestEpoch};
use crate::wire;

/// A further name empties the cache.
const MAX_NAMES: usize = 10_000;
/// Pacing: no notice tells that a user has left a group.
const MAX_AGE: Duration = Duration::from_secs(60);

/// The bucket, the name, and the user whose right to look it up the OM has checked.
type Key = (u64, Box<[u8]>, u32);

pub(crate) struct SnapshotNames {
    leases: Arc<Leases>,
    /// Each with its request, and with its end on the clock of leases.
    roots: Mutex<HashMap<Key, (wire::Inode, RequestEpoch, Duration)>>,
}

impl SnapshotNames {
    pub(crate) fn new(leases: &Arc<Leases>) -> Self {
        Self {
            leases: leases.clone(),
            roots: Mutex::default(),
        }
    }

    /// Returns the root of the snapshot, if its name has a lease.
    pub(crate) fn find(&self, (bucket, name, uid): (u64, &[u8], u32)) -> Option<wire::Inode> {
        let roots = self.roots.lock();
        let (root, issued, until) = roots.get(&(bucket, name.into(), uid))?;
        (self.leases.now() < *until && self.leases.is_snapshot_name_valid(*issued))
            .then(|| root.clone())
    }

    /// Caches the reply to a lookup that was sent at `issued`, if it has a lease.
    pub(crate) fn insert(
        &self,
        (bucket, name, uid): (u64, &[u8], u32),
        root: &wire::Inode,
        issued: RequestEpoch,
    ) {
        if root.leased {
            let mut roots = self.roots.lock();
            if roots.len() >= MAX_NAMES {
                roots.clear();
            }
            roots.insert(
                (bucket, name.into(), uid),
                (root.clone(), issued, self.leases.now() + MAX_AGE),
            );
        }
    }
}
