//! A container: a directory with block files and a descriptor, plus rows in the volume's database.
//!
//! Invariants:
//! - Readers see exactly the committed bytes of a block, regardless of other data in its file.
//! - Changes of the state and of rows are atomic.
//! - Startup completes or rolls back every operation that a crash interrupted.
//!
//! Methods that access files or rows are blocking.

mod block_files;
mod commit;
mod delete;
mod descriptor;
mod file_check;
mod gather;
mod import;
mod inspect;
mod lifecycle;
mod load;
mod open_block;
mod placement;
mod read;
mod read_ahead;
mod reconcile;
mod repair;
mod set;
mod striped;
mod trim;

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use ozone_model::DiskClass;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::{ContainerReplica, ReplicaState};
use parking_lot::Mutex;

pub use block_files::{ContainerLayout, FilePerBlock, GroupSync};
pub use commit::{Commit, Committed, DataStatus, ExpectedData};
pub use delete::ExportGuard;
pub use descriptor::{Descriptor, DescriptorError, FILE_PER_BLOCK};
pub use import::ContainerImport;
pub use lifecycle::NewContainer;
pub(crate) use load::Loaded;
pub use load::load_volume;
pub use open_block::OpenBlock;
pub use read::{Piece, ReadPlan};
pub use set::ContainerSet;

use file_check::FileCheck;
use read_ahead::ReadCache;
use repair::Gap;

use crate::error::{OpError, OpResult};
use crate::rows::{BlockDb, BlockRow, Counters};
use crate::volume::{Lane, Occupant, Volume};

/// A container with this many tombstones is closed, which removes them.
const MAX_TOMBSTONES: u64 = 65_536;

/// The lifecycle state of a container replica. A replica only moves forward, in declaration order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Accepts writes and commits.
    Open,
    /// Accepts commits of staged data, but no writes.
    Closing,
    /// Closed outside the pipeline's log, so replicas may differ.
    QuasiClosed,
    /// Closed at the same commit on every replica.
    Closed,
    /// Damaged; kept only to salvage data.
    Unhealthy,
    /// Being removed.
    Deleted,
}

const STATES: [(State, &str, ReplicaState); 6] = [
    (State::Open, "OPEN", ReplicaState::ReplicaOpen),
    (State::Closing, "CLOSING", ReplicaState::ReplicaClosing),
    (
        State::QuasiClosed,
        "QUASI_CLOSED",
        ReplicaState::ReplicaQuasiClosed,
    ),
    (State::Closed, "CLOSED", ReplicaState::ReplicaClosed),
    (
        State::Unhealthy,
        "UNHEALTHY",
        ReplicaState::ReplicaUnhealthy,
    ),
    (State::Deleted, "DELETED", ReplicaState::ReplicaDeleted),
];

impl State {
    /// Returns the name used in descriptors and messages.
    pub fn name(self) -> &'static str {
        STATES
            .iter()
            .find(|(state, ..)| *state == self)
            .map_or("", |(_, name, _)| name)
    }

    /// The inverse of [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        STATES
            .iter()
            .find(|(_, n, _)| *n == name)
            .map(|(state, ..)| *state)
    }

    fn replica(self) -> ReplicaState {
        let found = STATES.iter().find(|(state, ..)| *state == self);
        found.map_or(ReplicaState::ReplicaUnknown, |(.., replica)| *replica)
    }
}

/// A container replica on this datanode.
///
/// Reports and async code read `descriptor`, `counters` and `missing`, so these locks are never held across I/O: a
/// stalled disk would stop the heartbeats. `rows_lock` and `descriptor_write_lock` serialize writers.
#[derive(Debug)]
pub struct Container {
    id: i64,
    dir: PathBuf,
    volume: Arc<Volume>,
    class: DiskClass,
    /// `None` once the files are gone: a request may hold the container for much longer.
    occupant: Mutex<Option<Occupant>>,
    layout: Box<dyn ContainerLayout>,
    descriptor: Mutex<Descriptor>,
    /// Held while the descriptor is written to disk. Locked after `rows_lock`.
    descriptor_write_lock: Mutex<()>,
    /// Held while blocks or the container itself are removed. Locked before all others.
    removal_lock: Mutex<()>,
    /// Number of running exports to other datanodes.
    exports: AtomicUsize,
    /// Held while rows change, so that counters and rows agree.
    rows_lock: Mutex<()>,
    counters: Mutex<Counters>,
    open: Mutex<HashMap<i64, Arc<OpenBlock>>>,
    /// Blocks with missing committed data: local id → start of the missing part.
    missing: Mutex<HashMap<i64, Gap>>,
    /// The verification errors of the `missing` blocks that were found corrupt.
    damage: Mutex<HashMap<i64, String>>,
    /// Block files found at startup although the container had no block rows.
    orphan_files: Mutex<BTreeSet<i64>>,
    /// Held across I/O. Locked before `rows_lock`.
    file_check: Mutex<FileCheck>,
    /// Locked after `open`.
    read_cache: ReadCache,
    reconstruction_lock: tokio::sync::Mutex<()>,
    /// Whether it was created empty, and not found on a disk.
    is_new: bool,
    /// See [`Self::note_agreed_commits`].
    agreed_bcsid: std::sync::OnceLock<u64>,
}

impl Container {
    pub fn id(&self) -> i64 {
        self.id
    }

    pub fn volume(&self) -> &Arc<Volume> {
        &self.volume
    }

    pub fn state(&self) -> State {
        self.descriptor.lock().state
    }

    pub fn descriptor(&self) -> Descriptor {
        self.descriptor.lock().clone()
    }

    /// Returns the id of the pipeline that writes or wrote the container.
    pub fn pipeline_id(&self) -> String {
        self.descriptor.lock().pipeline_id.clone()
    }

    /// Returns the class of the disks on which it belongs.
    pub(crate) fn class(&self) -> DiskClass {
        self.class
    }

    pub fn counters(&self) -> Counters {
        *self.counters.lock()
    }

    /// Whether the container should be closed: it has reached 90% of its target size, or has too many tombstones.
    pub fn is_full(&self) -> bool {
        let counters = self.counters();
        counters.tombstones >= MAX_TOMBSTONES
            || counters.bytes >= self.descriptor.lock().max_size / 10 * 9
    }

    /// Returns the row of a committed block.
    pub fn block(&self, local: i64) -> OpResult<Option<BlockRow>> {
        self.db().block(self.id, local)
    }

    /// Returns up to `limit` committed blocks, starting at local id `start`.
    pub fn blocks(&self, start: i64, limit: usize) -> OpResult<Vec<(i64, BlockRow)>> {
        self.db().blocks(self.id, start, limit)
    }

    /// Returns the replica report for SCM. A closed replica is unhealthy while it is missing committed data.
    pub fn report(&self) -> ContainerReplica {
        let descriptor = self.descriptor.lock().clone();
        let counters = *self.counters.lock();
        let closed = matches!(descriptor.state, State::Closed | State::QuasiClosed);
        // Read after the counters: a commit records its gap before it raises the sequence id.
        let (incomplete_blocks, first_incomplete) = {
            let missing = self.missing.lock();
            (
                missing.len() as u64,
                missing.values().map(|gap| gap.bcsid).min(),
            )
        };
        let is_missing_data = closed && incomplete_blocks > 0;
        let failed = self.volume.failure().is_some();
        let state = if is_missing_data || failed {
            State::Unhealthy
        } else {
            descriptor.state
        };
        ContainerReplica {
            container_id: self.id,
            state: state.replica().into(),
            used_bytes: counters.bytes,
            block_count: counters.blocks,
            bcsid: counters.bcsid,
            pipeline_id: descriptor.pipeline_id,
            empty: self.is_empty(),
            delete_transaction_id: counters.delete_tx,
            incomplete_blocks,
            first_incomplete_bcsid: first_incomplete.unwrap_or(0),
            original: descriptor.origin_node_id == self.volume.datanode(),
            replica_index: descriptor.unit.map_or(0, |it| it.index.get()),
            scheme: descriptor.unit.map(|it| it.scheme.into()),
        }
    }

    /// Whether the container is safe to delete. Files without rows were either never committed or lost their rows, so
    /// they count as content until they are deleted explicitly.
    fn is_empty(&self) -> bool {
        self.counters.lock().blocks == 0 && self.orphan_files.lock().is_empty()
    }

    fn db(&self) -> &BlockDb {
        self.volume.db()
    }

    /// Fails unless the container is open and its volume is healthy.
    pub fn check_writable(&self) -> OpResult<()> {
        self.volume.check_healthy()?;
        match self.state() {
            State::Open => Ok(()),
            State::Unhealthy => Err(self.state_error(Code::ContainerUnhealthy)),
            _ => Err(self.state_error(Code::ContainerNotOpen)),
        }
    }

    /// Fails if the container is deleted or unhealthy, or if its volume has failed.
    pub fn check_readable(&self) -> OpResult<()> {
        self.volume.check_healthy()?;
        match self.state() {
            State::Unhealthy => Err(self.state_error(Code::ContainerUnhealthy)),
            State::Deleted => Err(self.state_error(Code::ContainerNotFound)),
            _ => Ok(()),
        }
    }

    /// Fails if the container is deleted: its paths and keys may already belong to a new replica.
    fn check_not_deleted(&self) -> OpResult<()> {
        match self.state() {
            State::Deleted => Err(self.state_error(Code::ContainerNotFound)),
            _ => Ok(()),
        }
    }

    fn state_error(&self, code: Code) -> OpError {
        let text = format!("container {} is {}", self.id, self.state().name());
        OpError::new(code, text)
    }

    fn io_failed(&self, action: &str, cause: &std::io::Error) -> OpError {
        OpError::io(action, &self.dir, cause)
    }

    /// Fails the whole volume, because the on-disk state is unknown after a failed fsync. The exception is a
    /// concurrently deleted container, which has nothing to make durable.
    fn sync_failed(&self, cause: &std::io::Error) -> OpError {
        if cause.kind() == std::io::ErrorKind::NotFound && self.state() == State::Deleted {
            return self.state_error(Code::ContainerNotFound);
        }
        self.volume
            .fail(&format!("fsync in {}: {cause}", self.dir.display()));
        self.io_failed("fsync in", cause)
    }
}

/// Runs blocking work on a container, on the threads of its volume.
pub(crate) async fn on_container<T: Send + 'static>(
    container: &Arc<Container>,
    lane: Lane,
    work: impl FnOnce(&Container) -> OpResult<T> + Send + 'static,
) -> OpResult<T> {
    let shared = container.clone();
    container
        .volume()
        .io()
        .run(lane, move || work(&shared))
        .await
}

#[cfg(test)]
mod tests;
