//! The state shared by SCM's services and workers, and the coordinator's work queue.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::rng::Rng;
use ozone_common::worker::Workers;
use ozone_model::Redundancy;
use ozone_proto::hdds::{self, DatanodeDetailsProto, LifeCycleState};
use ozone_proto::scm as wire;
use ozone_raft::MemberRole;
use ozone_rpc::channel::Channels;
use tokio::sync::watch;

use crate::authority::Authorities;
use crate::block::{Allocator, LocalIds};
use crate::container::Container;
use crate::container::id_map::IdSet;
use crate::container::replicas::{Replica, Replicas};
use crate::coordinator;
use crate::deleted_blocks::Deletions;
use crate::epoch::Epochs;
use crate::lock::Mutex;
use crate::log::Log;
use crate::node::{NodeView, Nodes, OperationalState};
use crate::pipeline::reports::PipelineReports;
use crate::pipeline::{Pipeline, wire as pipeline_wire};
use crate::replication::{self, Move};
use crate::safemode::SafeMode;
use crate::settings::Settings;
use crate::state_machine::Store;
use crate::storage_dirs::Identity;

/// How long a report handler waits for the coordinator, so that its response can carry the resulting commands.
const PASS_WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of containers that a task handles before it yields.
pub(crate) const CONTAINER_PAGE: usize = 1000;
/// A round of a worker visits all datanodes or pipelines. Each hundred datanodes add this much time between rounds.
const ROUND_SPACING: Duration = Duration::from_millis(20);

/// The machine of an SCM, as far as its report describes it.
pub(crate) struct Host {
    pub(crate) backups: Arc<ozone_backup::Backups>,
    pub(crate) transport: ozone_security::tls::Transport,
    pub(crate) directories: ozone_raft::Directories,
    /// The parts of the report that visit all containers.
    pub(crate) scans: ozone_common::sampler::Sampler<ozone_proto::scm::ScmReport>,
}

/// A running SCM.
pub(crate) struct Scm {
    pub(crate) identity: Identity,
    pub(crate) host: Host,
    pub(crate) surveys: crate::survey::Surveys,
    /// Connections to the other SCMs.
    pub(crate) channels: Channels,
    pub(crate) settings: Settings,
    /// The wall time of the start, which identifies the process.
    pub(crate) started_ns: u64,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) rng: Arc<dyn Rng>,
    pub(crate) store: Arc<Store>,
    pub(crate) log: Log,
    pub(crate) nodes: Nodes,
    pub(crate) invitations: crate::node::Invitations,
    pub(crate) replicas: Replicas,
    pub(crate) reports: PipelineReports,
    pub(crate) safemode: SafeMode,
    pub(crate) ids: LocalIds,
    pub(crate) allocator: Allocator,
    pub(crate) deletions: Deletions,
    pub(crate) authorities: Authorities,
    pub(crate) epochs: Epochs,
    pub(crate) workers: Workers,
    pub(crate) work_queue: WorkQueue,
    pub(crate) replication_queue: replication::CheckQueue,
    /// The moves of the balancer's current iteration, which the replication worker executes.
    pub(crate) moves: Mutex<BTreeMap<ContainerId, Move>>,
}

/// The coordinator's pending work, with the tickets of requested and completed passes.
#[derive(Debug)]
pub(crate) struct WorkQueue {
    dirty: Mutex<BTreeSet<ContainerId>>,
    close_requested: Mutex<HashSet<ContainerId>>,
    requested: AtomicU64,
    done: watch::Sender<u64>,
}

impl WorkQueue {
    pub(crate) fn new() -> Self {
        Self {
            dirty: Mutex::default(),
            close_requested: Mutex::default(),
            requested: AtomicU64::new(0),
            done: watch::Sender::new(0),
        }
    }

    /// Marks containers as dirty for the next pass.
    pub(crate) fn mark(&self, containers: impl IntoIterator<Item = ContainerId>) {
        self.dirty.lock().extend(containers);
    }

    /// Records a request to close a container.
    pub(crate) fn request_close(&self, container: ContainerId) {
        self.close_requested.lock().insert(container);
        self.dirty.lock().insert(container);
    }

    pub(crate) fn is_close_requested(&self, container: ContainerId) -> bool {
        self.close_requested.lock().contains(&container)
    }

    /// Drops the close request of a container that is unknown or no longer open.
    pub(crate) fn clear_close_request(&self, container: ContainerId) {
        self.close_requested.lock().remove(&container);
    }

    /// Drains the set of dirty containers.
    pub(crate) fn take(&self) -> BTreeSet<ContainerId> {
        std::mem::take(&mut *self.dirty.lock())
    }

    /// Returns the ticket of the last requested pass.
    pub(crate) fn requested(&self) -> u64 {
        self.requested.load(Ordering::SeqCst)
    }

    /// Marks all passes up to `ticket` as complete.
    pub(crate) fn finish(&self, ticket: u64) {
        let previous = self.done.send_replace(ticket);
        debug_assert!(previous <= ticket, "pass {ticket} after pass {previous}");
    }

    /// Subscribes to the ticket of the last completed pass.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.done.subscribe()
    }
}

impl Scm {
    /// Notifies safe mode, the replication worker and the coordinator that replicas of these containers have changed.
    pub(crate) fn replicas_changed(&self, containers: Vec<ContainerId>) {
        if containers.is_empty() {
            return;
        }
        self.count_readable(&containers);
        self.replication_queue.mark(&containers);
        let active: Vec<_> = containers
            .into_iter()
            .filter(|id| !self.is_at_rest(*id))
            .collect();
        self.work_queue.mark(active);
        self.workers.wake(replication::NAME);
    }

    /// Whether the coordinator has nothing to do for a container, as for nearly all in a registration.
    fn is_at_rest(&self, id: ContainerId) -> bool {
        let model = self.store.model();
        let is_full = |it: &Replica| {
            it.state == wire::ReplicaState::ReplicaClosed && !it.empty && it.blocks > 0
        };
        !model.predates_epoch(id)
            && model.container(id).is_some_and(|it| {
                it.state == LifeCycleState::Closed
                    && it.replication >= self.settings.min_replication
            })
            && self.replicas.reported(id).iter().all(is_full)
    }

    /// Returns the least time between two passes of the coordinator.
    pub(crate) fn round_spacing(&self) -> Duration {
        ROUND_SPACING * (self.store.model().datanodes().len() / 100) as u32
    }

    /// Returns the least redundancy of all data. The configured one holds once enough datanodes have registered.
    pub(crate) fn min_replication(&self) -> Redundancy {
        let min = self.settings.min_replication;
        let has_datanodes = self
            .store
            .model()
            .datanodes()
            .nth(min.nodes() - 1)
            .is_some();
        if has_datanodes { min } else { Redundancy::ONE }
    }

    /// Requests a replication check of the unsettled containers, for example after a datanode has registered or died.
    pub(crate) fn request_replication_sweep(&self) {
        self.replication_queue.mark_all();
        self.workers.wake(replication::NAME);
    }

    /// Requests a coordinator pass and returns its ticket.
    pub(crate) fn request_pass(&self) -> u64 {
        let ticket = self.work_queue.requested.fetch_add(1, Ordering::SeqCst) + 1;
        self.workers.wake(coordinator::NAME);
        ticket
    }

    /// Requests a coordinator pass and waits for it, up to [`PASS_WAIT_TIMEOUT`].
    pub(crate) async fn wait_for_pass(&self) {
        let mut done = self.work_queue.watch();
        let ticket = self.request_pass();
        tokio::select! {
            _ = done.wait_for(|done| *done >= ticket) => {}
            () = self.clock.sleep(PASS_WAIT_TIMEOUT) => {}
        }
    }

    /// Returns all datanodes in id order, with their operational states.
    pub(crate) fn node_views(&self) -> Vec<NodeView> {
        let mut views = self.nodes.views();
        let model = self.store.model();
        for view in views
            .iter_mut()
            .filter(|view| view.state == OperationalState::InService)
        {
            view.state = model
                .datanode(view.id)
                .map_or(view.state, |node| node.state());
        }
        crate::placement::count_racks(&mut views);
        views
    }

    pub(crate) fn silence_limit(&self) -> Duration {
        self.settings.heartbeat * 3 + Duration::from_secs(3)
    }

    /// Whether a datanode has missed a few heartbeats. It gets no new work, long before it is stale.
    pub(crate) fn is_silent(&self, id: DatanodeId) -> bool {
        let limit = self.silence_limit();
        self.nodes
            .silence(id, self.clock.monotonic())
            .is_none_or(|silence| silence > limit)
    }

    /// Returns the number of datanodes, running or not, that are not leaving the cluster.
    pub(crate) fn staying_datanodes(&self) -> usize {
        let nodes = self.node_views();
        nodes
            .iter()
            .filter(|it| !crate::node::is_decommission(it.state))
            .count()
    }

    /// Returns the datanodes that may receive new data.
    pub(crate) fn writable_nodes(&self) -> Vec<DatanodeId> {
        let writable = self.node_views().into_iter().filter(NodeView::is_writable);
        writable.map(|node| node.id).collect()
    }

    /// Returns the next containers after `after`, few enough to handle without yielding. Empty at the end.
    fn containers_after(&self, after: Option<&Arc<Container>>) -> Vec<Arc<Container>> {
        let from = ContainerId(after.map_or(0, |last| last.id.get() + 1));
        let model = self.store.model();
        model.containers_from(from).take(CONTAINER_PAGE).collect()
    }

    /// Visits all containers in id order, and yields between pages.
    pub(crate) async fn for_each_container(&self, mut visit: impl FnMut(&Container)) {
        let mut page = self.containers_after(None);
        while !page.is_empty() {
            page.iter().for_each(|container| visit(container));
            tokio::task::yield_now().await;
            page = self.containers_after(page.last());
        }
    }

    /// Returns a datanode's details from its last registration, or else from the replicated state.
    pub(crate) fn details(&self, id: DatanodeId) -> Option<DatanodeDetailsProto> {
        if let Some(details) = self.nodes.details(id) {
            return Some(details.as_ref().clone());
        }
        let model = self.store.model();
        model.datanode(id).map(|datanode| datanode.details.clone())
    }

    /// Encodes a pipeline with its members' details and current leader.
    pub(crate) fn pipeline_to_wire(&self, pipeline: &Pipeline) -> hdds::Pipeline {
        let leader = self.reports.leader(pipeline);
        pipeline_wire::to_proto(pipeline, leader, |id| self.details(id))
    }

    /// Returns the block token signing keys and their version.
    pub(crate) fn secret_keys(&self) -> (Vec<wire::SecretKey>, u64) {
        let model = self.store.model();
        let keys = model.keys().iter().map(|key| wire::SecretKey {
            id: key.id.as_bytes().to_vec().into(),
            created_ms: i64::try_from(key.created_ms).unwrap_or(i64::MAX),
            expires_ms: i64::try_from(key.expires_ms).unwrap_or(i64::MAX),
            key: key.bytes.clone().into(),
        });
        (keys.collect(), model.keys_version())
    }

    /// Returns the leader's block service address, if another SCM is known to lead.
    pub(crate) fn leader_hint(&self) -> Option<String> {
        let mut members = self.log.group().members().into_iter();
        let leader = members.find(|member| member.role == MemberRole::Leader)?;
        (leader.id != self.identity.scm_id).then_some(leader.info.client_address)
    }

    /// Seeds the soft state from the model: starts the heartbeat timeouts of known datanodes at `now`, and sets the
    /// containers that safe mode waits for.
    pub(crate) fn seed_soft_state(&self, now: Duration) {
        let datanodes: Vec<_> = self.store.model().datanodes().cloned().collect();
        for datanode in datanodes {
            self.nodes.track(datanode.id, &datanode.details, now);
        }
        if !self.safemode.is_on() {
            return;
        }
        let (mut replicated, mut striped) = (IdSet::default(), IdSet::default());
        {
            let model = self.store.model();
            // After a loss of changes, a row may describe a container that was deleted long ago.
            let is_unchecked = model.suspension().is_some_and(|it| it.new_epoch);
            let with_data = model.containers_from(ContainerId(0)).filter(|container| {
                let closed = container.state == LifeCycleState::Closed;
                let may_be_gone = is_unchecked && model.predates_epoch(container.id);
                closed && !may_be_gone && (container.blocks > 0 || container.used_bytes > 0)
            });
            for container in with_data {
                let kind = if container.is_striped() {
                    &mut striped
                } else {
                    &mut replicated
                };
                kind.insert(container.id, ());
            }
        }
        self.safemode.track(replicated, striped);
        // Some reports may have arrived already.
        for node in self.nodes.views() {
            let held: Vec<_> = self.replicas.containers_of(node.id).into_iter().collect();
            self.count_readable(&held);
        }
    }

    /// Tells safe mode which of these containers can be read.
    fn count_readable(&self, containers: &[ContainerId]) {
        let mut awaited = self.safemode.unseen_among(containers);
        awaited.retain(|id| {
            let found = self.store.model().container(*id);
            found.is_none_or(|it| {
                it.state != LifeCycleState::Closed
                    || it.distinct(&self.replicas.of(&it)) >= it.replication.min_readable()
            })
        });
        self.safemode.seen(&awaited);
    }
}
