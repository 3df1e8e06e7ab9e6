//! The container balancer evens out the utilization of datanodes (docs/operations/hosts.md).
//!
//! It only plans moves ([`balance`]) and waits for them. The replication worker executes them within its own limits, after
//! any repairs. A run is replicated, its moves are not: the next leader plans anew.

mod automatic;
mod control;
mod worker;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_kv::blocking;
use ozone_model::DiskClass;
use ozone_placement::balance::{self, Movable, Move, Participant};
use ozone_placement::{Map, Rules};
use ozone_proto::scm::{BalancerConfig, BalancerRun};

pub(crate) use self::worker::BalancerWorker;
use crate::cluster::ClusterMap;
use crate::container::LifeCycleState;
use crate::container::replicas::Replicas;
use crate::error::ScmError;
use crate::log::Log;
use crate::node::NodeView;
use crate::replication::{Moves, ReplicationView, is_done, is_movable};
use crate::state::machine::Store;
use crate::state::ops::{Command, SetBalancer};
use crate::work::WorkQueue;

/// The containers of one datanode among which an iteration chooses.
const SAMPLED_CONTAINERS: usize = 512;

/// The moves of an iteration.
#[derive(Default)]
struct Plan {
    /// An estimate of the bytes that later iterations will move.
    later_bytes: u64,
    moves: BTreeMap<ContainerId, Move>,
    /// Whether all datanodes were within the threshold before.
    is_balanced: bool,
    /// Whether a datanode that should give has a container that cannot move yet, for example during its repair.
    awaits: bool,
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
    rules: Rules,
    /// Whether open containers count.
    may_close: bool,
    /// See [`Plan::awaits`].
    awaits: Cell<bool>,
}

impl Reported {
    fn movable(&self, node: DatanodeId, class: Option<DiskClass>) -> Vec<Movable> {
        let held = self.replicas.containers_of(node).into_iter();
        let rows = held.filter_map(|id| self.store.model().container(id));
        let rows = Vec::from_iter(rows.filter(|it| class.is_none_or(|class| it.class() == class)));
        let sample = rows.iter().step_by(rows.len() / SAMPLED_CONTAINERS + 1);
        let movable = sample.filter_map(|container| {
            let replicas = &self.replicas.of(container);
            let view = ReplicationView {
                container,
                replicas,
                nodes: &self.nodes,
                rules: self.rules,
            };
            let is_open = container.state == LifeCycleState::Open;
            let holders = Vec::from_iter(replicas.iter().map(|it| it.node));
            let counted = match is_open {
                true if self.may_close && holders.len() == container.replication.nodes() => {
                    holders.clone()
                }
                false if is_movable(&view) => view.safe_holders(),
                _ => {
                    self.awaits
                        .set(self.awaits.get() || replicas.iter().any(|it| it.used_bytes > 0));
                    return None;
                }
            };
            Some(Movable {
                id: container.id,
                bytes: replicas.iter().find(|it| it.node == node)?.used_bytes,
                is_open,
                rule: self.rules.of(container.replication),
                others: view.placement().places(&counted, Some(node)),
                holders,
            })
        });
        movable.collect()
    }
}

/// Starts, stops and records runs, and plans their moves.
pub(crate) struct Balancer {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    replicas: Arc<Replicas>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    moves: Arc<Moves>,
    /// Of the last plan.
    later_bytes: AtomicU64,
    /// Held from the read of the stored run until its change.
    changing: tokio::sync::Mutex<()>,
}

impl Balancer {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        replicas: &Arc<Replicas>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        moves: &Arc<Moves>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            replicas: replicas.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            moves: moves.clone(),
            later_bytes: AtomicU64::new(0),
            changing: tokio::sync::Mutex::default(),
        })
    }

    /// Plans each class apart, if there are two. The limits of an iteration hold for both together.
    async fn plan_moves(&self, config: &BalancerConfig) -> Result<Plan, ScmError> {
        let (map, mut config) = (self.cluster.map(), config.clone());
        let classes = match map.has_classes() {
            true => DiskClass::ALL.map(Some).to_vec(),
            false => vec![None],
        };
        let pools = Vec::from_iter(
            classes
                .into_iter()
                .map(|it| (it, self.participants(&map, it, &config))),
        );
        let reported = Reported {
            store: self.store.clone(),
            replicas: self.replicas.clone(),
            nodes: self.cluster.node_views(),
            rules: map.rules(),
            may_close: config.automatic,
            awaits: Cell::default(),
        };
        let planning = blocking(move || {
            let is_balanced = pools
                .iter()
                .all(|(_, nodes)| balance::is_balanced(nodes, config.threshold));
            let mut plan = Plan {
                is_balanced,
                ..Plan::default()
            };
            for (class, nodes) in pools {
                let moves =
                    balance::plan(nodes.clone(), &config, &|id| reported.movable(id, class));
                plan.later_bytes += balance::later_bytes(&nodes, &moves);
                config.max_bytes -= moves.values().map(|it| it.bytes).sum::<u64>();
                plan.moves.extend(moves);
            }
            plan.awaits = reported.awaits.get();
            plan
        });
        planning.await.map_err(|_| ScmError::ShuttingDown)
    }

    /// Returns the datanodes that take part. Their usage comes from replicas, whose reports are newer than those of disks.
    fn participants(
        &self,
        map: &Map,
        class: Option<DiskClass>,
        config: &BalancerConfig,
    ) -> Vec<Participant> {
        let takes_part = |id: &DatanodeId| {
            let name = id.to_string();
            (config.included.is_empty() || config.included.contains(&name))
                && !config.excluded.contains(&name)
        };
        let nodes = self
            .cluster
            .live_nodes()
            .into_iter()
            .filter(takes_part)
            .filter_map(|id| map.node(id));
        let nodes = nodes.map(|node| {
            let classes = DiskClass::ALL
                .into_iter()
                .filter(|it| class.is_none_or(|class| class == *it));
            Participant {
                id: node.id,
                place: node.place,
                used: classes
                    .map(|it| self.replicas.bytes_on(node.id, it))
                    .fold(0, u64::saturating_add),
                size: node.space(class).attainable(),
                free: if node.is_full(class) {
                    0
                } else {
                    node.space(class).remaining
                },
            }
        });
        nodes
            .filter(|it| it.size > 0 || (class.is_some() && it.used > 0))
            .collect()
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
                replicas.is_empty() || is_done(planned, &replicas),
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
