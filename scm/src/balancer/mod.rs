//! The container balancer evens out the utilization of datanodes (docs/operations/datanodes.md).
//!
//! It only plans moves ([`plan`]) and waits for them. The replication worker executes them within its own limits, after
//! any repairs. A run is replicated, its moves are not: the next leader plans anew.

mod control;
mod plan;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_kv::blocking;
use ozone_proto::scm::{BalancerConfig, BalancerRun};
use ozone_proto::space::Space;

pub(crate) use self::worker::BalancerWorker;
use crate::cluster::ClusterMap;
use crate::container::replicas::Replicas;
use crate::error::ScmError;
use crate::log::Log;
use crate::node::{NodeView, Nodes};
use crate::replication::{Move, Moves, ReplicationView, is_movable};
use crate::state::machine::Store;
use crate::state::ops::{Command, SetBalancer};
use crate::work::WorkQueue;

/// The moves of an iteration.
struct Plan {
    moves: BTreeMap<ContainerId, Move>,
    /// Whether all datanodes were within the threshold before.
    is_balanced: bool,
}

impl Plan {
    /// Returns why a run ends if this plan has no moves.
    fn stop_reason(&self) -> &'static str {
        match self.is_balanced {
            true => "All datanodes are within the threshold.",
            false => {
                "No closed container can be moved within the limits so that the balance improves."
            }
        }
    }
}

/// The containers as the datanodes report them.
struct Reported {
    store: Arc<Store>,
    replicas: Arc<Replicas>,
    nodes: Vec<NodeView>,
}

impl Reported {
    fn inspect<T>(
        &self,
        id: ContainerId,
        look: impl FnOnce(&ReplicationView<'_>) -> T,
    ) -> Option<T> {
        let container = self.store.model().container(id)?;
        Some(look(&ReplicationView {
            container: &container,
            replicas: &self.replicas.of(&container),
            nodes: &self.nodes,
        }))
    }
}

impl plan::Containers for Reported {
    fn movable(&self, node: DatanodeId) -> Vec<(ContainerId, u64)> {
        let size = |view: &ReplicationView<'_>| {
            let own = view.replicas.iter().find(|it| it.node == node)?;
            is_movable(view).then_some((view.container.id, own.used_bytes))
        };
        let held = self.replicas.containers_of(node).into_iter();
        held.filter_map(|id| self.inspect(id, size)?).collect()
    }

    fn allows_move(&self, id: ContainerId, source: DatanodeId, target: DatanodeId) -> bool {
        let allows = self.inspect(id, |view| {
            view.replicas.iter().all(|it| it.node != target)
                && view
                    .placement()
                    .allows_move(&view.safe_holders(), source, target)
        });
        allows == Some(true)
    }
}

/// Starts, stops and records runs, and plans their moves.
pub(crate) struct Balancer {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    moves: Arc<Moves>,
}

impl Balancer {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        moves: &Arc<Moves>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            moves: moves.clone(),
        })
    }

    async fn plan_moves(&self, config: &BalancerConfig) -> Result<Plan, ScmError> {
        let (nodes, config) = (self.balanced_nodes(config), config.clone());
        let reported = Reported {
            store: self.store.clone(),
            replicas: self.replicas.clone(),
            nodes: self.cluster.node_views(),
        };
        let planning = blocking(move || Plan {
            is_balanced: plan::is_balanced(&nodes, config.threshold),
            moves: plan::plan(nodes, &config, &reported),
        });
        planning.await.map_err(|_| ScmError::ShuttingDown)
    }

    /// Returns the datanodes that take part. Their usage comes from replicas, whose reports are newer
    /// than those of disks.
    fn balanced_nodes(&self, config: &BalancerConfig) -> Vec<plan::Node> {
        let live = self.cluster.live_nodes();
        let takes_part = |id: &DatanodeId| {
            let name = id.to_string();
            live.binary_search(id).is_ok()
                && (config.included.is_empty() || config.included.contains(&name))
                && !config.excluded.contains(&name)
        };
        let all = self
            .nodes
            .status()
            .into_iter()
            .filter(|(id, _)| takes_part(id));
        let nodes = all.map(|(id, status)| {
            let capacity = Space::of(status.storage.iter()).attainable();
            plan::Node {
                id,
                capacity,
                used: self.replicas.bytes_on(id),
                moved: 0,
            }
        });
        nodes.filter(|node| node.capacity > 0).collect()
    }

    /// Returns the moves of the current iteration, each with whether it is done.
    fn current_moves(&self) -> Vec<(ContainerId, Move, bool)> {
        let moves = self.moves.all();
        let check = |(id, planned): (ContainerId, Move)| {
            let container = self.store.model().container(id);
            let replicas = container
                .map(|it| self.replicas.of(&it))
                .unwrap_or_default();
            // A container without replicas was deleted or lost.
            (
                id,
                planned,
                replicas.is_empty() || planned.is_done(&replicas),
            )
        };
        moves.into_iter().map(check).collect()
    }

    /// Stores the progress of the current run, and ends it if there is a `stop_reason`.
    async fn record_run(&self, mut run: BalancerRun, stop_reason: &str) -> Result<(), ScmError> {
        if !stop_reason.is_empty() {
            tracing::info!(stop_reason, "the balancer stops");
            (run.stop_reason, run.stopped_ms) = (stop_reason.to_owned(), self.clock.wall_ms());
        }
        let (expected, run) = (Some(run.started_ms), Some(run));
        let set = Command::SetBalancer(SetBalancer { run, expected });
        self.log.propose(set).await.map(drop)
    }
}
