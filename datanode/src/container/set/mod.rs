//! All containers of a datanode.

mod duplicates;
mod moves;

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use dashmap::DashMap;
use ozone_model::DiskClass;
use ozone_proto::hdds::datanode::{DatanodeBlockId, Result as Code};
use ozone_proto::scm::{ContainerReplica, ImportHeader};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Container, NewContainer, State};
use crate::error::{OpError, OpResult};
use crate::storage_dirs::chunks_dir;
use crate::volume::{Volume, VolumeSet};

/// All containers, by id.
#[derive(Debug, Default)]
pub struct ContainerSet {
    all: DashMap<i64, Arc<Container>>,
    /// Replicas out of service. Each stays until the one in service is verified, and its own erasure has succeeded.
    /// No list is empty.
    duplicates: Mutex<HashMap<i64, Vec<Arc<Container>>>>,
    /// Serializes the creation and removal of each container.
    id_locks: IdLocks,
    /// Locked before `id_locks`.
    decision_locks: IdLocks,
    /// Ids of the containers that are being imported.
    importing: Mutex<HashSet<i64>>,
    /// The storage ids of the containers that are being created. No I/O runs under this lock.
    pub(super) placed: Mutex<HashMap<i64, String>>,
    changes: Mutex<Changes>,
    wake: watch::Sender<u64>,
}

/// One lock per container, so that I/O on a stalled disk delays no other container.
#[derive(Debug, Default)]
struct IdLocks(Mutex<HashMap<i64, Arc<Mutex<()>>>>);

impl IdLocks {
    /// Runs `work` while no other call with the same `id` runs.
    fn run<T>(&self, id: i64, work: impl FnOnce() -> T) -> T {
        let lock = self.0.lock().entry(id).or_default().clone();
        let guard = lock.lock();
        let done = work();
        drop(guard);
        let mut locks = self.0.lock();
        // The map has one reference, this call the other.
        if Arc::strong_count(&lock) == 2 {
            locks.remove(&id);
        }
        done
    }
}

/// Number of containers whose latest change is remembered.
const MAX_CHANGES: usize = 16_384;

/// A change counter, and its value at the latest change of each container.
#[derive(Debug, Default)]
struct Changes {
    count: u64,
    last: HashMap<i64, u64>,
    /// The changes up to this value were dropped from `last`.
    forgotten: u64,
}

impl ContainerSet {
    /// Subscribes to container changes that must be reported to SCM.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.wake.subscribe()
    }

    /// Returns the container, or fails with `CONTAINER_NOT_FOUND`.
    pub fn get(&self, id: i64) -> OpResult<Arc<Container>> {
        self.find(id).ok_or_else(|| {
            let text = format!("container {id} is not on this datanode");
            OpError::new(Code::ContainerNotFound, text)
        })
    }

    /// Like [`Self::get`], but only if the container is the unit or the whole replica that `block` names.
    pub fn holder_of(&self, block: &DatanodeBlockId) -> OpResult<Arc<Container>> {
        self.get_part(block.container_id, block.replica_index())
    }

    /// Like [`Self::get`], but only if the container is the unit `index`, or a whole replica for 0.
    pub fn get_part(&self, id: i64, index: i32) -> OpResult<Arc<Container>> {
        let container = self.get(id)?;
        container.check_index(index).map(|()| container)
    }

    pub(crate) fn is_importing(&self, id: i64) -> bool {
        self.importing.lock().contains(&id)
    }

    pub fn find(&self, id: i64) -> Option<Arc<Container>> {
        self.all.get(&id).map(|entry| entry.value().clone())
    }

    /// Runs `work`, which decides whether the container is created, while no other such decision runs. Blocking.
    pub fn decide_creation<T>(&self, id: i64, work: impl FnOnce() -> T) -> T {
        self.decision_locks.run(id, work)
    }

    /// Returns all containers, sorted by id.
    pub fn list(&self) -> Vec<Arc<Container>> {
        let mut all: Vec<_> = self.all.iter().map(|entry| entry.value().clone()).collect();
        all.sort_unstable_by_key(|container| container.id);
        all
    }

    /// Creates a container, or fails with `CONTAINER_EXISTS`. Blocking.
    pub fn create(&self, volumes: &VolumeSet, new: &NewContainer) -> OpResult<Arc<Container>> {
        self.id_locks.run(new.id, || {
            let created = self.create_locked(volumes, new);
            self.placed.lock().remove(&new.id);
            created
        })
    }

    fn create_locked(&self, volumes: &VolumeSet, new: &NewContainer) -> OpResult<Arc<Container>> {
        if self.all.contains_key(&new.id) || self.importing.lock().contains(&new.id) {
            let text = format!("container {} already exists on this datanode", new.id);
            return Err(OpError::new(Code::ContainerExists, text));
        }
        // A drain can begin right after the choice.
        let (volume, _occupant) = loop {
            let volume = self.choose_volume(volumes, new)?;
            if let Some(occupant) = volume.admit() {
                break (volume, occupant);
            }
        };
        let create = || Container::create(&volume, new);
        let container = Arc::new(volume.creations().watch(create)?);
        self.all.insert(new.id, container.clone());
        tracing::info!(container = new.id, volume = %volume.dir().display(), "container created");
        self.mark_changed(new.id);
        Ok(container)
    }

    /// Reserves a container id for an import until the guard is dropped. Blocking.
    pub fn begin_import(self: &Arc<Self>, id: i64) -> OpResult<ImportGuard> {
        self.id_locks.run(id, || {
            // A replica whose erasure has failed keeps only its own volume from the import.
            let is_deleted = |it: &Arc<Container>| it.state() == State::Deleted;
            if let Some(deleted) = self.find(id).filter(is_deleted) {
                self.remove_lost(&deleted);
                self.add_duplicate(deleted);
            }
            let duplicates = self.duplicates_of(id);
            if self.all.contains_key(&id)
                || !duplicates.iter().all(is_deleted)
                || !self.importing.lock().insert(id)
            {
                let text =
                    format!("container {id} already exists on this datanode or is being imported");
                return Err(OpError::new(Code::ContainerExists, text));
            }
            Ok(ImportGuard {
                set: self.clone(),
                id,
                unerased: duplicates
                    .iter()
                    .map(|it| it.volume.storage_id().to_owned())
                    .collect(),
            })
        })
    }

    /// Returns the containers on a volume, sorted by id.
    pub(crate) fn list_on(&self, volume: &Arc<Volume>) -> Vec<Arc<Container>> {
        let here = self
            .all
            .iter()
            .filter(|entry| Arc::ptr_eq(&entry.volume, volume));
        let mut here: Vec<_> = here.map(|entry| entry.value().clone()).collect();
        here.sort_unstable_by_key(|container| container.id);
        here
    }

    /// Reports the containers of a failed volume as lost, and closes their files. Blocking.
    pub(crate) fn remove_all_on(&self, volume: &Arc<Volume>) {
        self.duplicates.lock().retain(|_, list| {
            list.retain(|it| !Arc::ptr_eq(&it.volume, volume));
            !list.is_empty()
        });
        for container in self.list_on(volume) {
            self.remove_lost(&container);
        }
    }

    /// Looks for the directories of `count` containers from the id `start` on, and reports those without one as lost.
    /// Returns the id at which to continue. Blocking.
    pub(crate) fn remove_vanished(&self, volume: &Arc<Volume>, start: i64, count: usize) -> i64 {
        let mut rest = self
            .list_on(volume)
            .into_iter()
            .filter(|container| container.id >= start);
        for container in rest.by_ref().take(count) {
            let is_gone = |dir: &Path| matches!(volume.disk().exists(dir), Ok(false));
            if !is_gone(&chunks_dir(&container.dir)) || container.state() == State::Deleted {
                continue;
            }
            if is_gone(&container.dir) {
                // Its paths and rows may soon belong to a new replica.
                container.mark_vanished(State::Deleted);
                self.remove_lost(&container);
            } else if container.state() != State::Unhealthy {
                container.mark_vanished(State::Unhealthy);
                self.mark_changed(container.id);
            }
        }
        rest.next().map_or(0, |container| container.id)
    }

    fn remove_lost(&self, container: &Arc<Container>) {
        self.all
            .remove_if(&container.id, |_, known| Arc::ptr_eq(known, container));
        self.mark_changed(container.id);
    }

    /// Removes a container from this datanode. Blocking.
    pub fn delete(&self, id: i64, force: bool) -> OpResult<()> {
        self.id_locks.run(id, || self.delete_locked(id, force))
    }

    fn delete_locked(&self, id: i64, force: bool) -> OpResult<()> {
        let container = self.get(id)?;
        if container.state() == State::Open && !force {
            let text = format!("container {id} is OPEN");
            return Err(OpError::new(Code::DeleteOnOpenContainer, text));
        }
        container.destroy(force)?;
        self.all.remove(&id);
        tracing::info!(container = id, force, "container deleted");
        self.mark_changed(id);
        Ok(())
    }

    /// Returns the committed bytes of all containers on a volume.
    pub fn used_on(&self, volume: &Volume) -> u64 {
        let here = self
            .all
            .iter()
            .filter(|c| c.volume.storage_id() == volume.storage_id());
        here.map(|container| container.counters().bytes).sum()
    }

    /// Returns the bytes of the containers on `volume` that belong on the other class.
    pub(crate) fn spilled_on(&self, volume: &Volume) -> u64 {
        let spilled = self.all.iter().filter(|it| {
            it.class() != volume.class() && it.volume.storage_id() == volume.storage_id()
        });
        spilled.map(|it| it.counters().bytes).sum()
    }

    /// Returns the full container report for SCM.
    pub fn report_all(&self) -> Vec<ContainerReplica> {
        self.list()
            .iter()
            .map(|container| container.report())
            .collect()
    }

    /// Records a change that must be reported to SCM.
    pub fn mark_changed(&self, id: i64) {
        let mut changes = self.changes.lock();
        changes.count += 1;
        let count = changes.count;
        changes.last.insert(id, count);
        if changes.last.len() > MAX_CHANGES {
            let forgotten = count - MAX_CHANGES as u64 / 2;
            changes.last.retain(|_, at| *at > forgotten);
            changes.forgotten = forgotten;
        }
        self.wake.send_replace(count);
    }

    /// Whether [`Self::changes_since`] may omit changes after `seen`, so that SCM needs a full report.
    pub fn has_forgotten_changes(&self, seen: u64) -> bool {
        seen < self.changes.lock().forgotten
    }

    /// Returns reports of the containers that changed after counter value `seen`, and the current value. A removed
    /// container is reported as deleted.
    pub fn changes_since(&self, seen: u64) -> (Vec<ContainerReplica>, u64) {
        let (ids, count) = {
            let changes = self.changes.lock();
            let newer = changes.last.iter().filter(|(_, at)| **at > seen);
            (newer.map(|(id, _)| *id).collect::<Vec<_>>(), changes.count)
        };
        let report = |id: i64| match self.find(id) {
            Some(container) => container.report(),
            None => ContainerReplica {
                container_id: id,
                state: State::Deleted.replica().into(),
                empty: true,
                ..ContainerReplica::default()
            },
        };
        (ids.into_iter().map(report).collect(), count)
    }
}

/// Reserves a container id during an import.
#[derive(Debug)]
pub struct ImportGuard {
    set: Arc<ContainerSet>,
    id: i64,
    /// The storage ids of the volumes with a deleted replica. Its erasure would take the rows of the import along.
    unerased: Vec<String>,
}

impl ImportGuard {
    pub(crate) fn may_use(&self, volume: &Volume) -> bool {
        self.unerased.iter().all(|it| it != volume.storage_id())
    }

    /// Fails if no volume that the import may use has room.
    pub(crate) fn choose_volume(
        &self,
        volumes: &VolumeSet,
        header: &ImportHeader,
    ) -> OpResult<Arc<Volume>> {
        let class = DiskClass::of_pipeline_text(&header.pipeline_id);
        volumes
            .choose_for(class, header.bytes.max(1), |it| self.may_use(it))
            // The size of a unit includes its trimmed ranges, so it may still fit.
            .or_else(|_| volumes.choose_among(1, |it| self.may_use(it)))
            .map_err(|mut error| {
                if !self.unerased.is_empty() {
                    error.message +=
                        ", apart from one that cannot erase an earlier replica: check that disk";
                }
                error
            })
    }
}

impl Drop for ImportGuard {
    fn drop(&mut self) {
        let was_reserved = self.set.importing.lock().remove(&self.id);
        debug_assert!(was_reserved, "an import must own its container id");
    }
}
