//! The losses that one check has found, which are all that `--accept-losses` accepts.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use ozone_proto::fsck::Block;

/// Bound of each collection.
const MAX_LOSSES: usize = 10_000_000;

pub(crate) struct Plan {
    suspension: u64,
    /// Hashes of a path and a block. A check may meet an extent twice.
    unreadable: BTreeSet<u64>,
    /// In the order of their ids.
    unreferenced: Vec<Block>,
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl Plan {
    pub(crate) fn new(suspension: u64) -> Self {
        Self {
            suspension,
            unreadable: BTreeSet::new(),
            unreferenced: Vec::new(),
        }
    }

    pub(crate) fn add_unreadable(&mut self, path: &str, block: Option<Block>) {
        self.unreadable.insert(hash((path, block)));
        if self.unreadable.len() > MAX_LOSSES {
            self.unreadable.pop_last();
        }
    }

    pub(crate) fn add_unreferenced(&mut self, block: Block) {
        if self.unreferenced.len() < MAX_LOSSES {
            self.unreferenced.push(block);
        }
    }

    /// Returns the blocks to delete. Beyond the bound, these are the first ones.
    pub(crate) fn unreferenced(&self) -> &[Block] {
        &self.unreferenced
    }

    /// Is equal for two checks that find the same losses during the same suspension.
    pub(crate) fn digest(&self) -> String {
        format!(
            "{:016x}",
            hash((self.suspension, &self.unreadable, &self.unreferenced))
        )
    }
}
