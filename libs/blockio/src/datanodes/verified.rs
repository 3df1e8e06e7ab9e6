//! Tracks the ranges of each replica that this client has verified. A datanode shares a block file for passthrough once
//! the client has verified all of it.

use std::collections::HashMap;

use ozone_common::coverage::Coverage;
use parking_lot::Mutex;

use crate::location::BlockRange;
use crate::location::LocatedBlock;

/// Maximum tracked replicas. One more evicts all entries.
const MAX_REPLICAS: usize = 256;

/// Datanode UUID, container id and local id.
type Replica = (String, u64, u64);

#[derive(Debug, Default)]
pub(crate) struct VerifiedRanges(Mutex<HashMap<Replica, Coverage>>);

impl VerifiedRanges {
    /// Records that a range from the datanode `uuid` matched its checksums.
    pub(crate) fn record(&self, uuid: &str, range: &BlockRange) {
        let (mut replicas, replica) = (self.0.lock(), replica(uuid, &range.location));
        if replicas.len() >= MAX_REPLICAS && !replicas.contains_key(&replica) {
            replicas.clear();
        }
        let bytes = range.offset..range.offset + range.length;
        replicas.entry(replica).or_default().add(bytes);
    }

    /// Removes the entry of a corrupt replica.
    pub(crate) fn invalidate(&self, uuid: &str, range: &BlockRange) {
        self.0.lock().remove(&replica(uuid, &range.location));
    }

    /// Whether all of a block was verified on that datanode.
    pub(crate) fn has_all(&self, uuid: &str, block: &BlockRange) -> bool {
        let replicas = self.0.lock();
        let coverage = replicas.get(&replica(uuid, &block.location));
        coverage.is_some_and(|coverage| coverage.covers(block.length))
    }
}

fn replica(uuid: &str, location: &LocatedBlock) -> Replica {
    (uuid.to_owned(), location.container, location.local)
}
