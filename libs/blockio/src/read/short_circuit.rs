//! Short-circuit reads: the client reads a replica on this host directly from its block file. The datanode loads the
//! range into the page cache and sends only the checksums.
//!
//! After a checksum mismatch the reader stops using the file, because the block may have moved to another one.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_disk::{DiskFile, RealDisk};
use ozone_model::UnitIndex;
use ozone_proto::local::{OpenForRead, local_request::Body};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::datanodes::Datanodes;
use crate::location::BlockRange;
use crate::location::{LocatedBlock, Member};

/// Shorter ranges are read over the network, which is cheaper than requesting the file.
const MIN_READ_BYTES: u64 = 256 << 10;
/// Maximum time that a read waits for a block file before it falls back to the network.
const FALLBACK_TIMEOUT: Duration = Duration::from_millis(100);
/// Timeout for a datanode to open a block file.
const OPEN_TIMEOUT: Duration = Duration::from_millis(500);

/// Number of files in a reader's cache, besides the units of one block. The oldest entry is evicted first.
/// The runs of a large file alternate between several blocks.
const CACHE_CAPACITY: usize = 16;
/// Delay before a failed request for a file is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Container id, local id and unit.
type Key = (u64, u64, Option<UnitIndex>);

/// A reader's cache of local block files.
#[derive(Debug, Default)]
pub(super) struct LocalFileCache {
    cached: Mutex<VecDeque<CacheEntry>>,
    /// Prevents concurrent reads from requesting the same file.
    fetch_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct CacheEntry {
    block: Key,
    replica: LocalReplica,
}

#[derive(Debug, Clone)]
enum LocalReplica {
    File(Arc<ReplicaFile>),
    /// This host has no usable replica.
    Unavailable,
    RetryAt(Instant),
}

/// An open block file.
#[derive(Debug)]
pub(super) struct ReplicaFile {
    /// The datanode that owns the file.
    uuid: String,
    file: Arc<dyn DiskFile>,
    _permit: OwnedSemaphorePermit,
}

impl LocalFileCache {
    /// Returns the block file if this host has a replica, or `unit`, and the range is long enough.
    pub(super) async fn file(
        &self,
        datanodes: &Arc<Datanodes>,
        range: &BlockRange,
        unit: Option<UnitIndex>,
    ) -> Option<Arc<ReplicaFile>> {
        if range.length < MIN_READ_BYTES {
            return None;
        }
        if let Some(replica) = self.cached(&range.location, unit) {
            return replica.file();
        }
        match tokio::time::timeout(FALLBACK_TIMEOUT, self.find(datanodes, range, unit)).await {
            Ok(replica) => replica.file(),
            Err(_) => {
                self.back_off(range, unit);
                None
            }
        }
    }

    async fn find(
        &self,
        datanodes: &Arc<Datanodes>,
        range: &BlockRange,
        unit: Option<UnitIndex>,
    ) -> LocalReplica {
        let _guard = self.fetch_lock.lock().await;
        if let Some(replica) = self.cached(&range.location, unit) {
            return replica;
        }
        let (datanodes, wanted) = (datanodes.clone(), range.clone());
        let replica = tokio::task::spawn_blocking(move || open(&datanodes, &wanted, unit)).await;
        let replica = replica.unwrap_or(LocalReplica::Unavailable);
        self.insert(&range.location, unit, replica.clone());
        replica
    }

    /// Stops using a block file that failed verification.
    pub(super) fn disable(&self, range: &BlockRange, unit: Option<UnitIndex>) {
        self.insert(&range.location, unit, LocalReplica::Unavailable);
    }

    /// Stops using a block file for [`RETRY_DELAY`], because its datanode failed or is slow.
    pub(super) fn back_off(&self, range: &BlockRange, unit: Option<UnitIndex>) {
        self.insert(
            &range.location,
            unit,
            LocalReplica::RetryAt(Instant::now() + RETRY_DELAY),
        );
    }

    /// Closes the files.
    pub(super) fn close(&self) {
        self.cached.lock().clear();
    }

    fn cached(&self, location: &LocatedBlock, unit: Option<UnitIndex>) -> Option<LocalReplica> {
        let cached = self.cached.lock();
        let cached = cached
            .iter()
            .find(|cached| cached.block == block(location, unit))?;
        match cached.replica {
            LocalReplica::RetryAt(then) if then <= Instant::now() => None,
            _ => Some(cached.replica.clone()),
        }
    }

    fn insert(&self, location: &LocatedBlock, unit: Option<UnitIndex>, replica: LocalReplica) {
        let (mut cached, block) = (self.cached.lock(), block(location, unit));
        cached.retain(|cached| cached.block != block);
        cached.push_back(CacheEntry { block, replica });
        if cached.len() > CACHE_CAPACITY + location.scheme.map_or(0, |it| it.units()) {
            cached.pop_front();
        }
    }
}

impl LocalReplica {
    fn file(self) -> Option<Arc<ReplicaFile>> {
        match self {
            Self::File(file) => Some(file),
            Self::Unavailable | Self::RetryAt(_) => None,
        }
    }
}

fn block(location: &LocatedBlock, unit: Option<UnitIndex>) -> Key {
    (location.container, location.local, unit)
}

/// Requests the file from each datanode of the block. Blocks the thread.
fn open(datanodes: &Datanodes, range: &BlockRange, unit: Option<UnitIndex>) -> LocalReplica {
    let location = &range.location;
    let mut replica = LocalReplica::Unavailable;
    for member in location.members.iter().filter(|it| it.unit == unit) {
        if datanodes.exclude_list.has_datanode(&member.uuid) {
            replica = LocalReplica::RetryAt(Instant::now() + RETRY_DELAY);
            continue;
        }
        let Ok(permit) = datanodes.files.clone().try_acquire_owned() else {
            return LocalReplica::RetryAt(Instant::now() + RETRY_DELAY);
        };
        let request = location.local_request(Body::OpenForRead(OpenForRead {}));
        match datanodes
            .local
            .get(&member.uuid)
            .request_file(&request, OPEN_TIMEOUT)
        {
            Ok(file) => {
                return LocalReplica::File(Arc::new(ReplicaFile {
                    uuid: member.uuid.clone(),
                    file: RealDisk::opened(file),
                    _permit: permit,
                }));
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                tracing::trace!(node = member.uuid, "datanode is not on this host");
            }
            Err(error) => {
                tracing::debug!(
                    block = location.name(),
                    %error,
                    "short-circuit read unavailable: using the network"
                );
                replica = LocalReplica::RetryAt(Instant::now() + RETRY_DELAY);
            }
        }
    }
    replica
}

impl ReplicaFile {
    pub(super) fn belongs_to(&self, member: &Member) -> bool {
        self.uuid == member.uuid
    }

    /// Reads exactly `length` bytes.
    pub(super) fn read(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        self.file.read_to_vec(offset, length).map(Bytes::from)
    }
}
