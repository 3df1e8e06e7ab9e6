//! Divides the memory for commands and their data among the clients (docs/design/data-path.md).
//!
//! Each disk has its own pools, so a hung disk holds up no other. No request waits for memory, so pipelines cannot deadlock.
//! A read does wait, for responses that need only their disk and their reader. Reads that need other datanodes have a
//! separate pool: otherwise those of two datanodes could hold all memory, and wait for each other.

use std::net::SocketAddr;
use std::sync::Arc;

use dashmap::DashMap;
use ozone_admission::{Admission, Busy, Limits, Permit};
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
/// The least cost of a spare read. With equal costs, a connection that has none precedes those that wait for their second.
const SPARE_READ_BYTES: usize = 1280 << 10;
/// Smaller pools would refuse the chunks of a few ordinary writers.
const MAX_DIVISOR: usize = 8;

pub(crate) struct Memory {
    /// The factor by which the pools are below their full sizes, to fit the host.
    pub(crate) divisor: usize,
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
    reads: Admission,
    /// One read for each connection whose client has used up its part, perhaps by paused processes elsewhere.
    spare_reads: Admission,
}

impl DiskMemory {
    fn new(read_bytes: usize, divisor: usize) -> Arc<Self> {
        let limits = |bytes: usize| Limits {
            capacity: bytes / divisor,
            // Each waiting read holds a part of `commands`, which bounds their number.
            queue: usize::MAX,
            wait: MAX_QUEUE_TIME,
        };
        let spare_reads = Admission::new("datanode_reads", limits(read_bytes / 4));
        spare_reads.set_ceiling(0);
        Arc::new(Self {
            chunks: Admission::new("datanode_chunks", limits(CHUNK_BYTES)),
            commands: Admission::new("datanode_commands", limits(COMMAND_BYTES)),
            reads: Admission::new("datanode_reads", limits(read_bytes)),
            spare_reads,
        })
    }

    /// Waits for the memory to read `bytes` for the connection of `client` from `peer`.
    pub(super) async fn reserve_read(
        &self,
        client: &str,
        peer: SocketAddr,
        bytes: usize,
    ) -> Result<Permit, Busy> {
        let spare = async {
            let cost = bytes.max(SPARE_READ_BYTES);
            self.spare_reads.acquire(&peer.to_string(), cost).await
        };
        tokio::select! {
            biased;
            permit = self.reads.acquire(client, bytes) => permit,
            permit = spare => permit,
        }
    }
}

impl Memory {
    /// Halves the pools until they fit into half of the `host_bytes` of memory, which are 0 if unknown.
    pub(crate) fn new(disks: usize, host_bytes: u64) -> Self {
        // Spare reads and anonymous requests add a quarter.
        let of_disk = CHUNK_BYTES + COMMAND_BYTES + (2 * READ_BYTES + ARRIVING_BYTES) / 4 * 5;
        let divisor = match host_bytes as usize / 2 {
            0 => 1,
            budget => ((disks + 1) * of_disk).div_ceil(budget),
        };
        let divisor = divisor.next_power_of_two().min(MAX_DIVISOR);
        // The largest message must fit with its decoded form.
        let arriving = ((disks + 1) * ARRIVING_BYTES / divisor).max(ARRIVING_BYTES);
        Self {
            divisor,
            streams: StreamMemory::new(arriving, RESPONSE_BYTES / divisor),
            disks: DashMap::new(),
            elsewhere: DiskMemory::new((disks + 1) * READ_BYTES, divisor),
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
        entry
            .or_insert_with(|| DiskMemory::new(READ_BYTES, self.divisor))
            .clone()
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
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_flood_of_chunks_leaves_room_for_other_clients_other_disks_and_commits() {
        let memory = Memory::new(2, 0);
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

    #[test]
    fn the_pools_shrink_with_the_memory_for_each_disk() {
        for (disks, gib, chunk_mib) in [
            (1, 16, 1024),
            (1, 8, 512),
            (12, 128, 1024),
            (12, 32, 256),
            (12, 1, 128),
        ] {
            let pools = Memory::new(disks, gib << 30).of(Some("disk"));
            let mib = [&pools.chunks, &pools.reads].map(|it| it.capacity() >> 20);
            assert_eq!(mib, [chunk_mib, chunk_mib / 4], "{disks} disks, {gib} GiB");
        }
    }

    #[tokio::test]
    async fn paused_readers_stop_neither_their_user_elsewhere_nor_another_user() {
        let pools = Memory::new(1, 0).of(Some("disk"));
        let read =
            |user, port: u16, bytes| pools.reserve_read(user, ([127, 0, 0, 1], port).into(), bytes);
        let (mut held, mut waiting) = (Vec::new(), Vec::new());
        for port in 1..10 {
            held.extend(std::iter::from_fn(|| {
                read("bob", port, 64 << 10).now_or_never()
            }));
            let mut next = Box::pin(read("bob", port, 1));
            assert!(next.as_mut().now_or_never().is_none());
            waiting.push(next);
        }
        read("bob", 10, 1 << 20).now_or_never().unwrap().unwrap();
        let of_ann = [(); 8].map(|()| read("ann", 11, 1 << 20).now_or_never());
        assert!(of_ann.iter().all(|it| matches!(it, Some(Ok(_)))));
    }
}
