//! Everything that a datanode stores but the logs: its volumes, their containers, and the metadata of its pipelines.
//!
//! This layer knows neither Raft nor the network.

mod checks;
mod creation;
mod pipeline_store;
mod traffic;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use ozone_common::clock::Clock;
use ozone_proto::hdds::datanode::Result as Code;
use tokio::sync::watch;
use uuid::Uuid;

pub(crate) use self::pipeline_store::PipelineStore;
use self::traffic::Traffic;
use crate::container::ContainerSet;
use crate::error::{OpError, OpResult};
use crate::trigger::Trigger;
use crate::volume::{Lane, Volume, VolumeSet, until_stalled};

/// The disks of one datanode.
pub(crate) struct Storage {
    datanode: Uuid,
    /// Target size of a container in bytes.
    container_size: u64,
    containers: Arc<ContainerSet>,
    /// Set once the cluster is known and the volumes are formatted and open.
    volumes: OnceLock<VolumeSet>,
    /// Dropped after `volumes`. Its lock stops a successor in this process, which would take a locked volume for failed.
    pipeline_store: Arc<PipelineStore>,
    /// The creations of containers that wait for `pipeline_store`, whose disk has no watchdog.
    store_waits: AtomicUsize,
    traffic: Traffic,
    /// False until the leader of SCM has answered, so that a pause of the balancer holds through a restart.
    may_balance: AtomicBool,
    balance_bytes: AtomicU64,
    repair: Trigger,
    clock: Arc<dyn Clock>,
}

impl Storage {
    pub(crate) fn new(
        datanode: Uuid,
        container_size: u64,
        pipeline_store: PipelineStore,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            datanode,
            container_size,
            containers: Arc::default(),
            volumes: OnceLock::new(),
            pipeline_store: Arc::new(pipeline_store),
            store_waits: AtomicUsize::new(0),
            traffic: Traffic::default(),
            may_balance: AtomicBool::new(false),
            balance_bytes: AtomicU64::new(0),
            repair: Trigger::default(),
            clock,
        }
    }

    /// Returns the UUID of the datanode that owns the disks.
    pub(crate) fn datanode(&self) -> Uuid {
        self.datanode
    }

    pub(crate) fn container_size(&self) -> u64 {
        self.container_size
    }

    pub(crate) fn containers(&self) -> &Arc<ContainerSet> {
        &self.containers
    }

    pub(crate) fn pipeline_store(&self) -> &Arc<PipelineStore> {
        &self.pipeline_store
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Whether containers may move between the disks without a drain.
    pub(crate) fn may_balance(&self) -> bool {
        self.may_balance.load(Ordering::Relaxed)
    }

    pub(crate) fn set_may_balance(&self, may_balance: bool) {
        self.may_balance.store(may_balance, Ordering::Relaxed);
    }

    /// Returns the disk balancer's last estimate of the bytes that are left to move.
    pub(crate) fn balance_bytes(&self) -> u64 {
        self.balance_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_balance_bytes(&self, bytes: u64) {
        self.balance_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Takes the data directories into service, when the datanode joins its cluster.
    pub(crate) fn set_volumes(&self, volumes: VolumeSet) {
        let is_first = self.volumes.set(volumes).is_ok();
        debug_assert!(is_first, "only the first join opens the volumes");
    }

    /// Returns the volumes. Fails until the datanode has joined its cluster.
    pub(crate) fn volumes(&self) -> OpResult<&VolumeSet> {
        self.volumes.get().ok_or_else(|| {
            let text = "this datanode has not joined its cluster yet";
            OpError::new(Code::ContainerInternalError, text)
        })
    }

    /// Iterates over the open volumes. There are none until the datanode has joined its cluster.
    pub(crate) fn open_volumes(&self) -> impl Iterator<Item = Arc<Volume>> {
        self.volumes.get().into_iter().flat_map(VolumeSet::iter)
    }

    /// Returns the data directories that are out of service, with the reasons.
    pub(crate) fn volume_failures(&self) -> Vec<(PathBuf, String)> {
        self.volumes
            .get()
            .map_or_else(Vec::new, VolumeSet::failures)
    }

    /// Whether the disk of `container` is known to make progress. Without that container, all disks must.
    pub(crate) fn makes_progress(&self, container: Option<i64>) -> bool {
        let is_stalled = match container.and_then(|id| self.containers.find(id)) {
            Some(container) => container.volume().is_stalled(),
            None => self.open_volumes().any(|it| it.is_stalled()),
        };
        !is_stalled && self.store_waits.load(Ordering::Relaxed) == 0
    }

    /// Resolves when writes to the container `id` stall or, if it does not exist yet, when container creation stalls.
    pub(crate) async fn wait_write_stall(&self, id: i64) {
        let is_stalled = || match self.containers.find(id) {
            Some(container) => container.volume().io().is_stalled(Lane::Write),
            None => self.open_volumes().any(|it| it.creations().is_stalled()),
        };
        until_stalled(&*self.clock, is_stalled).await;
    }

    /// Reports a container that may have lost data to SCM, and starts its repair.
    pub(crate) fn report_damage(&self, id: i64) {
        self.containers.mark_changed(id);
        self.trigger_repair();
    }

    /// Wakes the repair worker to fetch missing data.
    pub(crate) fn trigger_repair(&self) {
        self.repair.fire();
    }

    /// Subscribes to [`Self::trigger_repair`].
    pub(crate) fn watch_repairs(&self) -> watch::Receiver<u64> {
        self.repair.subscribe()
    }
}
