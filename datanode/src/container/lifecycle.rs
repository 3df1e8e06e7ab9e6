//! Container creation and state transitions.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use ozone_disk::create_dir_durably;
use ozone_model::DiskClass;
use ozone_proto::hdds::datanode::Result as Code;
use parking_lot::Mutex;

use super::read_ahead::ReadCache;
use super::{Container, Descriptor, FILE_PER_BLOCK, FilePerBlock, State};
use crate::error::{OpError, OpResult};
use crate::rows::{Change, Counters};
use crate::storage_dirs::{chunks_dir, descriptor_path};
use crate::unit::Unit;
use crate::volume::Volume;

/// Parameters of a new container.
#[derive(Debug, Clone)]
pub struct NewContainer {
    pub id: i64,
    /// The pipeline that writes the container.
    pub pipeline_id: String,
    /// UUID of this datanode.
    pub node_id: String,
    /// Target size in bytes.
    pub max_size: u64,
    /// Free bytes that the volume must have. Zero when a commit of the pipeline requires the container.
    pub required_space: u64,
    /// `None` for a whole replica.
    pub unit: Option<Unit>,
}

impl Container {
    /// Creates a container, and removes its directory again if that fails partway.
    pub fn create(volume: &Arc<Volume>, new: &NewContainer) -> OpResult<Self> {
        let dir = volume.layout().container(new.id);
        let descriptor = Descriptor {
            id: new.id,
            layout: FILE_PER_BLOCK,
            state: State::Open,
            max_size: new.max_size,
            pipeline_id: new.pipeline_id.clone(),
            origin_node_id: new.node_id.clone(),
            data_scan_ms: None,
            unit: new.unit,
        };
        let disk = &**volume.disk();
        let path = descriptor_path(&dir, new.id);
        let created = path
            .parent()
            .map_or(Ok(()), |parent| create_dir_durably(disk, parent))
            .and_then(|()| create_dir_durably(disk, &chunks_dir(&dir)))
            .and_then(|()| descriptor.write(disk, &path));
        if let Err(error) = created {
            if let Err(left) = disk.remove_dir_all(&dir) {
                tracing::warn!(dir = %dir.display(), %left, "cannot remove a partially created container");
            }
            return Err(OpError::io("create container", &dir, &error));
        }
        // Drop the leftover rows of an earlier replica with this id.
        if volume.db().any(new.id)? {
            let mut change = Change::new(new.id);
            change.delete_all();
            volume.db().write(change, false)?;
        }
        let mut container = Self::assemble(volume, descriptor, Counters::default());
        container.is_new = true;
        Ok(container)
    }

    /// Builds the in-memory state for an existing container directory.
    pub(super) fn assemble(
        volume: &Arc<Volume>,
        descriptor: Descriptor,
        counters: Counters,
    ) -> Self {
        let dir = volume.layout().container(descriptor.id);
        let layout = FilePerBlock::new(volume.disk().clone(), chunks_dir(&dir));
        Self {
            id: descriptor.id,
            dir,
            volume: volume.clone(),
            class: DiskClass::of_pipeline_text(&descriptor.pipeline_id),
            occupant: Mutex::new(Some(volume.occupy())),
            layout: Box::new(layout),
            descriptor: Mutex::new(descriptor),
            descriptor_write_lock: Mutex::default(),
            removal_lock: Mutex::default(),
            exports: AtomicUsize::new(0),
            rows_lock: Mutex::default(),
            counters: Mutex::new(counters),
            open: Mutex::default(),
            missing: Mutex::default(),
            damage: Mutex::default(),
            orphan_files: Mutex::default(),
            file_check: Mutex::default(),
            read_cache: ReadCache::default(),
            reconstruction_lock: tokio::sync::Mutex::default(),
            is_new: false,
            agreed_bcsid: std::sync::OnceLock::new(),
        }
    }

    /// Advances the state durably. Keeps a later state that a concurrent transition has set since the caller's check.
    pub(super) fn advance_state(&self, state: State) -> OpResult<()> {
        self.change_descriptor(|descriptor| descriptor.state = descriptor.state.max(state))
    }

    /// Advances the state of a container whose block directory is gone, in memory only. A deleted one has left its disk.
    pub(super) fn mark_vanished(&self, state: State) {
        tracing::error!(dir = %self.dir.display(), "the block directory of a container is gone");
        if state == State::Deleted {
            *self.occupant.lock() = None;
        }
        let mut descriptor = self.descriptor.lock();
        descriptor.state = descriptor.state.max(state);
    }

    /// Records a clean data scan at `ms`, in milliseconds since the Unix epoch.
    pub fn set_scanned(&self, ms: u64) -> OpResult<()> {
        self.change_descriptor(|descriptor| descriptor.data_scan_ms = Some(ms))
    }

    fn change_descriptor(&self, change: impl FnOnce(&mut Descriptor)) -> OpResult<()> {
        let _descriptor_guard = self.descriptor_write_lock.lock();
        let mut next = self.descriptor();
        if next.state == State::Deleted {
            let text = format!("container {} is deleted", self.id);
            return Err(OpError::new(Code::ContainerNotFound, text));
        }
        let previous = next.state;
        change(&mut next);
        assert!(previous <= next.state, "the state must only advance");
        let path: &Path = &descriptor_path(&self.dir, self.id);
        let written = next.write(&**self.volume.disk(), path);
        written.map_err(|error| OpError::io("write", path, &error))?;
        *self.descriptor.lock() = next;
        Ok(())
    }

    /// Records in memory that an unclosed replica has lost no commit, and has only those that a quorum has logged.
    pub(crate) fn note_agreed_commits(&self) {
        if self.state() <= State::Closing {
            self.agreed_bcsid.get_or_init(|| self.counters().bcsid);
        }
    }

    /// Whether the commit `bcsid` precedes [`Self::note_agreed_commits`].
    pub(crate) fn is_agreed(&self, bcsid: u64) -> bool {
        self.agreed_bcsid.get().is_some_and(|last| bcsid <= *last)
    }

    /// Stops accepting writes. Staged data can still be committed.
    pub fn begin_close(&self) -> OpResult<()> {
        match self.state() {
            State::Open => self.advance_state(State::Closing),
            _ => Ok(()),
        }
    }

    /// Closes the container and drops uncommitted data. `to` is `Closed` if the pipeline's log or SCM decided the
    /// close, otherwise `QuasiClosed`.
    pub fn close(&self, to: State) -> OpResult<()> {
        assert!(
            matches!(to, State::Closed | State::QuasiClosed),
            "{to:?} is not a closed state"
        );
        let from = self.state();
        match (from, to) {
            (State::Closed, _) | (State::QuasiClosed, State::QuasiClosed) => return Ok(()),
            (State::Unhealthy | State::Deleted, _) => {
                return Err(self.state_error(Code::InvalidContainerState));
            }
            _ => {}
        }
        let _rows_guard = self.rows_lock.lock();
        // Sync the rows first: a closed container rejects the replay of commits that a crash has lost.
        self.db().sync()?;
        self.advance_state(to)?;
        if to == State::Closed && self.unit().is_none() {
            let mut change = Change::new(self.id);
            change.delete_tombstones();
            self.db().write(change, false)?;
        }
        self.drop_uncommitted()
    }

    /// Truncates open blocks to their committed length and removes blocks without a commit.
    fn drop_uncommitted(&self) -> OpResult<()> {
        let open = std::mem::take(&mut *self.open.lock());
        let missing = self.missing.lock().clone();
        for (local, block) in open {
            if missing.contains_key(&local) {
                continue;
            }
            let dropped = match self.block(local)? {
                Some(row) => block.trim(row.size),
                None => self.layout.remove_block(local).map(drop),
            };
            dropped.map_err(|error| self.io_failed("trim block in", &error))?;
        }
        Ok(())
    }
}
