//! The datanodes as decisions see them: their replicated rows together with their reports.

mod planner;
mod racks;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::ids::DatanodeId;
use ozone_model::Redundancy;
use ozone_placement::{Location, Map, Rules};
use ozone_proto::hdds::{self, DatanodeDetailsProto};
use ozone_proto::space::Room;

pub(crate) use self::planner::PipelinePlanner;
use crate::config::settings::Settings;
use crate::error::ScmError;
use crate::lock::Mutex;
use crate::node::identity::is_replaced;
use crate::node::{Health, NodeView, Nodes, OperationalState, is_decommission};
use crate::pipeline::reports::PipelineReports;
use crate::pipeline::{Pipeline, wire as pipeline_wire};
use crate::state::machine::Store;

/// A round of a worker visits all datanodes or pipelines. Each hundred datanodes add this much time between rounds.
const ROUND_SPACING: Duration = Duration::from_millis(20);

const ROUNDS_PER_MAP: u32 = 5;

/// Answers which datanodes exist, where they are, and whether they may get work.
pub(crate) struct ClusterMap {
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    nodes: Arc<Nodes>,
    reports: Arc<PipelineReports>,
    /// The last [`Self::map`], and the monotonic time until which it serves.
    map: Mutex<(Arc<Map>, Duration)>,
}

impl ClusterMap {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        nodes: &Arc<Nodes>,
        reports: &Arc<PipelineReports>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            clock: clock.clone(),
            store: store.clone(),
            nodes: nodes.clone(),
            reports: reports.clone(),
            map: Mutex::default(),
        })
    }

    /// Starts the heartbeat timeouts of the recorded datanodes at `now`.
    pub(crate) fn track_recorded(&self, now: Duration) {
        let datanodes: Vec<_> = self.store.model().datanodes().cloned().collect();
        for datanode in datanodes {
            self.nodes.track(datanode.id, &datanode.details, now);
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
        views
    }

    /// Returns the present map, and renews [`Self::rules`]. That visits all disks, so a large cluster reuses it for some rounds.
    pub(crate) fn map(&self) -> Arc<Map> {
        let (now, (last, until)) = (self.clock.monotonic(), self.map.lock().clone());
        if now < until {
            return last;
        }
        let (map, until) = (
            Arc::new(self.map_without(&[])),
            now + self.round_spacing() * ROUNDS_PER_MAP,
        );
        *self.map.lock() = (map.clone(), until);
        map
    }

    /// Returns the map that would be left without these datanodes.
    pub(crate) fn map_without(&self, ids: &[DatanodeId]) -> Map {
        let mut leaving = HashSet::from_iter(ids.iter().copied());
        let model = self.store.model();
        leaving.extend(
            model
                .datanodes()
                .filter(|it| is_decommission(it.state()))
                .map(|it| it.id),
        );
        drop(model);
        self.nodes.map(self.rules(), &leaving)
    }

    /// Returns the rules of placement as of the coordinator's last pass, or later.
    pub(crate) fn rules(&self) -> Rules {
        self.map.lock().0.rules()
    }

    /// Returns the datanodes that may receive new data.
    pub(crate) fn writable_nodes(&self) -> Vec<DatanodeId> {
        let writable = self.node_views().into_iter().filter(NodeView::is_writable);
        writable.map(|node| node.id).collect()
    }

    /// Whether enough of `nodes` answer and have room to form a pipeline.
    pub(crate) fn has_room_for(&self, nodes: &[NodeView], redundancy: Redundancy) -> bool {
        let mut roomy = nodes.iter().filter(|it| {
            it.is_writable() && !self.is_silent(it.id) && self.nodes.room(it.id) != Room::Full
        });
        roomy.nth(redundancy.nodes() - 1).is_some()
    }

    /// Returns the number of datanodes, running or not, that are not leaving the cluster.
    pub(crate) fn staying_datanodes(&self) -> usize {
        let nodes = self.node_views();
        nodes.iter().filter(|it| !is_decommission(it.state)).count()
    }

    pub(crate) fn silence_limit(&self) -> Duration {
        self.settings.health_timeouts.silent
    }

    /// Whether a datanode is down. It gets no new work, long before it is stale.
    pub(crate) fn is_silent(&self, id: DatanodeId) -> bool {
        self.nodes.is_silent(id, self.clock.monotonic())
    }

    /// Returns the writable datanodes that are not silent, in id order.
    pub(crate) fn live_nodes(&self) -> Vec<DatanodeId> {
        let mut nodes = self.writable_nodes();
        nodes.retain(|id| !self.is_silent(*id));
        nodes
    }

    /// Returns the bytes that the healthy datanodes have left to move between their own disks.
    pub(crate) fn disk_balance_bytes(&self) -> u64 {
        let nodes = self.nodes.status().into_iter().map(|(_, node)| node);
        let healthy = nodes.filter(|node| node.health == Health::Healthy);
        let bytes = healthy.filter_map(|node| Some(node.report?.disk_balance_bytes));
        bytes.fold(0, u64::saturating_add)
    }

    /// Returns the datanodes of removed hosts.
    pub(crate) fn removed_datanodes(&self) -> BTreeSet<DatanodeId> {
        let model = self.store.model();
        let removed = model
            .datanodes()
            .filter(|node| node.absence.is_some_and(|it| it.removed));
        removed.map(|node| node.id).collect()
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

    /// Adds the operational state to a datanode's details.
    pub(crate) fn with_operational_state(
        &self,
        id: DatanodeId,
        mut details: DatanodeDetailsProto,
    ) -> DatanodeDetailsProto {
        if is_replaced(&details) {
            return details;
        }
        let absence = self
            .store
            .model()
            .datanode(id)
            .and_then(|node| node.absence)
            .unwrap_or_default();
        details.set_persisted_op_state(absence.state());
        details.persisted_op_state_expiry = absence.until_ms.map(|ms| (ms / 1000).cast_signed());
        details
    }

    /// Finds the datanode of each name, or all of a zone or rack. An address that a dead datanode also had means the live one.
    pub(crate) fn resolve_datanodes(&self, names: &[String]) -> Result<Vec<DatanodeId>, ScmError> {
        let all = self.nodes.status();
        let names: BTreeSet<_> = names.iter().collect();
        let removed = self.removed_datanodes();
        let resolve = |name: &String| {
            if name.starts_with('/') {
                let within = all.iter().filter(|(id, node)| {
                    !removed.contains(id)
                        && !is_replaced(&node.details)
                        && Location::of(&node.details, "").is_within(name)
                });
                return Some(Vec::from_iter(within.map(|it| it.0)))
                    .filter(|it| !it.is_empty())
                    .ok_or_else(|| {
                        ScmError::NotFound(format!(
                            "No datanode is in {name}: see `ozone admin printTopology`"
                        ))
                    });
            }
            let mut found: Vec<_> = all
                .iter()
                .filter(|(_, node)| is_named(&node.details, name))
                .collect();
            if found.iter().any(|(_, node)| node.health != Health::Dead) {
                found.retain(|(_, node)| node.health != Health::Dead);
            }
            match found[..] {
                [(id, _)] => Ok(vec![*id]),
                [] => Err(ScmError::NotFound(format!(
                    "Host {name} is not running any datanodes registered with SCM: see `ozone admin datanode list`"
                ))),
                _ => Err(ScmError::Refused(format!(
                    "Host {name} is running multiple datanodes registered with SCM: give the UUID, or add a port"
                ))),
            }
        };
        let found: Vec<_> = names.into_iter().map(resolve).collect::<Result<_, _>>()?;
        Ok(BTreeSet::from_iter(found.concat()).into_iter().collect())
    }
}

/// Whether `name` is the datanode's UUID, or its host name or IP address with or without one of its ports.
fn is_named(details: &DatanodeDetailsProto, name: &str) -> bool {
    let is_host = |host: &str| {
        [&details.host_name, &details.ip_address]
            .iter()
            .any(|it| *it == host)
    };
    let is_port = |port: &str| details.ports.iter().any(|it| port.parse() == Ok(it.value));
    details.uuid() == name
        || is_host(name)
        || name
            .rsplit_once(':')
            .is_some_and(|(host, port)| is_host(host.trim_matches(['[', ']'])) && is_port(port))
}
