//! Divides the memory for commands and their data among the clients (docs/adr/0065-flow-control.md).
//!
//! Each disk has its own pools, so a hung disk holds up no other. No request waits for memory, so pipelines cannot deadlock.
//! A read does wait, for responses that need only their disk and their reader. Reads that need other datanodes have a
//! separate pool: otherwise those of two datanodes could hold all memory, and wait for each other.

use std::sync::Arc;

use dashmap::DashMap;
use ozone_common::admission::{Admission, Limits, Permit};
use ozone_proto::hdds::datanode::Result as Code;
use ozone_rpc::server::StreamMemory;

use crate::error::{OpError, OpResult};
use crate::peer::MAX_QUEUE_TIME;

/// The chunks for one disk. This is the full credit of 64 senders.
const CHUNK_BYTES: usize = 1 << 30;
/// The other requests for one disk. A single stream reaches its own limit first, and then waits.
const COMMAND_BYTES: usize = 512 << 20;
/// The data of one disk that is being read or sent.
const READ_BYTES: usize = 256 << 20;
/// The messages that are arriving, for each disk. Their disk is still unknown, so they share one pool.
const ARRIVING_BYTES: usize = 512 << 20;
/// All unsent responses, without the data of reads.
const RESPONSE_BYTES: usize = 256 << 20;

pub(crate) struct Memory {
    pub(crate) streams: StreamMemory,
    /// By storage id.
    disks: DashMap<String, Arc<DiskMemory>>,
    /// For containers that are not on this datanode, and for reads from other datanodes.
    elsewhere: Arc<DiskMemory>,
}

/// The pools of one disk.
pub(crate) struct DiskMemory {
    pub(crate) chunks: Admission,
    pub(crate) commands: Admission,
    pub(super) reads: Admission,
}

impl DiskMemory {
    fn new(read_bytes: usize) -> Arc<Self> {
        let limits = |capacity| Limits {
            capacity,
            // Each waiting read holds a part of `commands`, which bounds their number.
            queue: usize::MAX,
            wait: MAX_QUEUE_TIME,
        };
        Arc::new(Self {
            chunks: Admission::new("datanode_chunks", limits(CHUNK_BYTES)),
            commands: Admission::new("datanode_commands", limits(COMMAND_BYTES)),
            reads: Admission::new("datanode_reads", limits(read_bytes)),
        })
    }
}

impl Memory {
    pub(crate) fn new(disks: usize) -> Self {
        Self {
            streams: StreamMemory::new((disks + 1) * ARRIVING_BYTES, RESPONSE_BYTES),
            disks: DashMap::new(),
            elsewhere: DiskMemory::new((disks + 1) * READ_BYTES),
        }
    }

    /// Takes a storage id, or `None` for data that is not on this datanode.
    pub(crate) fn of(&self, disk: Option<&str>) -> Arc<DiskMemory> {
        let Some(disk) = disk else {
            return self.elsewhere.clone();
        };
        if let Some(known) = self.disks.get(disk) {
            return known.clone();
        }
        let entry = self.disks.entry(disk.to_owned());
        entry.or_insert_with(|| DiskMemory::new(READ_BYTES)).clone()
    }
}

/// Takes `bytes` of `pool` without waiting. Fails if the part of `client` is used up.
pub(crate) fn take(pool: &Admission, client: &str, bytes: usize) -> OpResult<Permit> {
    pool.try_acquire(client, bytes).ok_or_else(|| {
        pool.refuse();
        let mib = pool.held_by(client) >> 20;
        let text = format!("the disk's queue is full, with {mib} MiB from {client}: retry later");
        OpError::new(Code::IoException, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_chunks_leaves_room_for_other_clients_other_disks_and_commits() {
        let memory = Memory::new(2);
        let chunk = |disk, client| take(&memory.of(Some(disk)).chunks, client, 1 << 20);
        let mut held = Vec::from_iter(std::iter::from_fn(|| chunk("hung", "bob").ok()));
        assert_eq!(held.len() << 20, CHUNK_BYTES / 8 * 7);
        chunk("healthy", "bob").unwrap();
        chunk("hung", "ann").unwrap();
        take(&memory.of(Some("hung")).commands, "bob", 1 << 20).unwrap();
        assert_eq!(chunk("hung", "bob").unwrap_err().code, Code::IoException);
        held.pop();
        chunk("hung", "bob").unwrap();
    }
}
