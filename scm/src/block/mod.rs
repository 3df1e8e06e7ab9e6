//! Block allocation. It needs Raft only to create a container or to reserve a range of ids.

pub(crate) mod allocate;
pub(crate) mod choose;
pub(crate) mod local_ids;
mod on_demand;

use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_common::rng::Rng;

use self::local_ids::LocalIds;
use crate::cluster::ClusterMap;
use crate::config::settings::Settings;
use crate::container::replicas::Replicas;
use crate::epoch::Epochs;
use crate::lock::Mutex;
use crate::log::Log;
use crate::node::{Invitations, Nodes};
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::survey::Prober;
use crate::work::WorkQueue;

/// Allocates blocks, and creates the containers and pipelines that they need.
pub(crate) struct Allocator {
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    invitations: Arc<Invitations>,
    replicas: Arc<Replicas>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    epochs: Arc<Epochs>,
    safemode: Arc<SafeMode>,
    prober: Arc<Prober>,
    /// Round-robin counter over pipelines and containers. It counts requests, not blocks: a short-lived client uses only
    /// the first block of its batch, and batches of equal size would all begin in the same container.
    turn: AtomicUsize,
    /// Serializes the creation of pipelines on demand.
    pipeline_creation: Arc<tokio::sync::Mutex<()>>,
    /// The monotonic time at which each datanode has last failed to create a unit.
    unit_failures: Mutex<HashMap<DatanodeId, Duration>>,
    ids: LocalIds,
    /// Serializes container creation per pipeline.
    creation_locks: Mutex<HashMap<PipelineId, Weak<tokio::sync::Mutex<()>>>>,
    /// The time of the last allocation in each open container, in ms since the epoch.
    last_used: Mutex<HashMap<ContainerId, u64>>,
    /// The size of `last_used` after its last sweep.
    swept: AtomicUsize,
}

impl Allocator {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        rng: &Arc<dyn Rng>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        invitations: &Arc<Invitations>,
        replicas: &Arc<Replicas>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        epochs: &Arc<Epochs>,
        safemode: &Arc<SafeMode>,
        prober: &Arc<Prober>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            invitations: invitations.clone(),
            replicas: replicas.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            epochs: epochs.clone(),
            safemode: safemode.clone(),
            prober: prober.clone(),
            turn: AtomicUsize::default(),
            pipeline_creation: Arc::default(),
            unit_failures: Mutex::default(),
            ids: LocalIds::default(),
            creation_locks: Mutex::default(),
            last_used: Mutex::default(),
            swept: AtomicUsize::default(),
        })
    }
}
