//! State shared by all components of a datanode.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ozone_blockio::Datanodes;
use ozone_common::clock::Clock;
use ozone_common::metric;
use ozone_common::rng::Rng;
use ozone_proto::hdds::datanode::Result as Code;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::bandwidth::RepairBandwidth;
use crate::container::{Container, ContainerSet, NewContainer};
use crate::error::{OpError, OpResult};
use crate::io::Lane;
use crate::ops::hadoop::read::VirtualBlocks;
use crate::ops::hadoop::write::PendingChunks;
use crate::peer::Peers;
use crate::pipeline::Pipelines;
use crate::tokens::Tokens;
use crate::volume::VolumeSet;

/// Each copy holds its block in memory.
pub(crate) const CONCURRENT_COPIES: usize = 2;

/// The figures in the report of a datanode, in bytes.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) read: AtomicU64,
    pub(crate) written: AtomicU64,
    pub(crate) log_bytes: AtomicU64,
}

impl Traffic {
    pub(crate) fn count_read(&self, bytes: u64) {
        self.read.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn count_written(&self, bytes: u64) {
        metrics::counter!(metric::DATANODE_WRITE_BYTES).increment(bytes);
        self.written.fetch_add(bytes, Ordering::Relaxed);
    }
}

pub(crate) struct Node {
    /// In ms since the epoch.
    pub(crate) started_ms: u64,
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) uuid: Uuid,
    pub(crate) containers: Arc<ContainerSet>,
    /// Set once the cluster is known and the volumes are formatted and open.
    pub(crate) volumes: OnceLock<VolumeSet>,
    pub(crate) pipelines: Pipelines,
    pub(crate) peers: Peers,
    pub(crate) hadoop_writes: PendingChunks,
    /// The connections over which this datanode copies blocks.
    pub(crate) datanodes: Arc<Datanodes>,
    pub(crate) virtual_blocks: VirtualBlocks,
    /// One permit for each running copy.
    pub(crate) copies: Semaphore,
    pub(crate) repair_bandwidth: RepairBandwidth,
    pub(crate) tokens: Arc<Tokens>,
    /// Target size of a container in bytes.
    pub(crate) container_size: u64,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) rng: Arc<dyn Rng>,
    /// Incremented to trigger an immediate heartbeat.
    pub(crate) heartbeat_trigger: watch::Sender<u64>,
    /// Incremented to wake the repair worker.
    pub(crate) repair_trigger: watch::Sender<u64>,
    /// Cancelled at shutdown.
    pub(crate) shutdown: CancellationToken,
}

impl Node {
    /// Returns the volumes. Fails until the datanode has joined its cluster.
    pub(crate) fn volumes(&self) -> OpResult<&VolumeSet> {
        self.volumes.get().ok_or_else(|| {
            let text = "this datanode has not joined its cluster yet";
            OpError::new(Code::ContainerInternalError, text)
        })
    }

    /// Returns the container `id`. If absent, creates it for `pipeline`; see [`Self::new_container`]. Blocking.
    pub(crate) fn get_or_create_container(
        &self,
        id: i64,
        pipeline: &str,
        required_space: u64,
    ) -> OpResult<Arc<Container>> {
        if let Some(container) = self.containers.find(id) {
            return Ok(container);
        }
        let created = self.create_container(&self.new_container(id, pipeline, required_space));
        // Another thread may have created the container concurrently.
        created.or_else(|error| self.containers.find(id).ok_or(error))
    }

    /// Returns the container that a commit changes. If no disk can hold it, gives up this replica for good and fails
    /// with `CONTAINER_MISSING`: the other members continue, and SCM copies it later. Blocking.
    pub(crate) fn container_for_commit(&self, id: i64, pipeline: &str) -> OpResult<Arc<Container>> {
        self.get_or_create_container(id, pipeline, 0)
            .or_else(|error| {
                let has_no_disk = self
                    .volumes()?
                    .iter()
                    .all(|volume| volume.failure().is_some() || volume.is_draining());
                if error.code == Code::ContainerMissing
                    || !(has_no_disk || error.code == Code::DiskOutOfSpace)
                {
                    return Err(error);
                }
                self.containers
                    .decide_creation(id, || self.pipelines.store().record_created(pipeline, id))?;
                // A concurrent write may have created it after all, and must not miss this commit.
                self.containers
                    .find(id)
                    .ok_or(OpError::new(Code::ContainerMissing, error.message))
            })
    }

    /// Creates a container that has never existed on this datanode. A lost container, for example on a missing disk, is
    /// not recreated: the empty container would look like a valid replica. Blocking.
    pub(crate) fn create_container(&self, new: &NewContainer) -> OpResult<Arc<Container>> {
        self.containers
            .decide_creation(new.id, || self.create_once(new))
    }

    fn create_once(&self, new: &NewContainer) -> OpResult<Arc<Container>> {
        let store = self.pipelines.store();
        if store.has_created(&new.pipeline_id, new.id)? && self.containers.find(new.id).is_none() {
            let text = format!(
                "container {} was created on this datanode but is missing: check its data volumes",
                new.id
            );
            return Err(OpError::new(Code::ContainerMissing, text));
        }
        let container = self.containers.create(self.volumes()?, new)?;
        store.record_created(&new.pipeline_id, new.id)?;
        Ok(container)
    }

    /// Returns the parameters of a new container that needs `required_space` free bytes.
    pub(crate) fn new_container(
        &self,
        id: i64,
        pipeline: &str,
        required_space: u64,
    ) -> NewContainer {
        NewContainer {
            id,
            pipeline_id: pipeline.to_owned(),
            node_id: self.uuid.to_string(),
            max_size: self.container_size,
            required_space,
            unit: None,
        }
    }

    /// Resolves when writes to the container `id` stall or, if it does not exist yet, when container creation stalls.
    pub(crate) async fn wait_write_stall(&self, id: i64) {
        let is_stalled = || match self.containers.find(id) {
            Some(container) => container.volume().io().is_stalled(Lane::Write),
            None => {
                let mut volumes = self.volumes.get().into_iter().flat_map(VolumeSet::iter);
                volumes.any(|volume| volume.creations().is_stalled())
            }
        };
        crate::stall::until(&*self.clock, is_stalled).await;
    }

    /// Triggers an immediate heartbeat.
    pub(crate) fn trigger_heartbeat(&self) {
        self.heartbeat_trigger.send_modify(|count| *count += 1);
    }

    /// Triggers a heartbeat, and returns a number that only heartbeats collected after this call reach.
    pub(crate) fn heartbeat_ticket(&self) -> u64 {
        self.trigger_heartbeat();
        *self.heartbeat_trigger.borrow()
    }

    /// Wakes the repair worker to fetch missing data.
    pub(crate) fn trigger_repair(&self) {
        self.repair_trigger.send_modify(|count| *count += 1);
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

/// Runs blocking work that belongs to no volume yet.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> OpResult<T> + Send + 'static,
) -> OpResult<T> {
    match ozone_kv::blocking(work).await {
        Ok(done) => done,
        Err(error) => Err(OpError::internal(error.to_string())),
    }
}
