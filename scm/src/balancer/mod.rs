//! The container balancer evens out the utilization of datanodes (docs/operations/datanodes.md).
//!
//! It only plans moves ([`plan`]) and waits for them. The replication worker executes them within its own limits, after
//! any repairs. A run is replicated, its moves are not: the next leader plans anew.

mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::blocking;
use ozone_proto::scm::{BalancerConfig, BalancerRun};
use ozone_proto::space::Space;
use tokio_util::sync::CancellationToken;

use crate::error::ScmError;
use crate::node::NodeView;
use crate::ops::{Command, SetBalancer};
use crate::replication::{self, Move, ReplicationView, is_movable};
use crate::scm::Scm;

pub(crate) const NAME: &str = "scm-balancer";
/// Interval between checks of an iteration's moves.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The moves of an iteration.
pub(crate) struct Plan {
    pub(crate) moves: BTreeMap<ContainerId, Move>,
    /// Whether all datanodes were within the threshold before.
    pub(crate) is_balanced: bool,
}

impl Plan {
    /// Returns why a run ends if this plan has no moves.
    pub(crate) fn stop_reason(&self) -> &'static str {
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
    scm: Arc<Scm>,
    nodes: Vec<NodeView>,
}

impl Reported {
    fn inspect<T>(
        &self,
        id: ContainerId,
        look: impl FnOnce(&ReplicationView<'_>) -> T,
    ) -> Option<T> {
        let container = self.scm.store.model().container(id)?;
        Some(look(&ReplicationView {
            container: &container,
            replicas: &self.scm.replicas.of(&container),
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
        let held = self.scm.replicas.containers_of(node).into_iter();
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

impl Scm {
    pub(crate) async fn plan_moves(
        self: &Arc<Self>,
        config: &BalancerConfig,
    ) -> Result<Plan, ScmError> {
        let (nodes, config) = (self.balanced_nodes(config), config.clone());
        let reported = Reported {
            scm: self.clone(),
            nodes: self.node_views(),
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
        let writable = self.writable_nodes();
        let takes_part = |id: &DatanodeId| {
            let name = id.to_string();
            writable.binary_search(id).is_ok()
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
    pub(crate) fn current_moves(&self) -> Vec<(ContainerId, Move, bool)> {
        let moves = self.moves.lock().clone();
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
    pub(crate) async fn record_run(
        &self,
        mut run: BalancerRun,
        stop_reason: &str,
    ) -> Result<(), ScmError> {
        if !stop_reason.is_empty() {
            tracing::info!(stop_reason, "the balancer stops");
            (run.stop_reason, run.stopped_ms) = (stop_reason.to_owned(), self.clock.wall_ms());
        }
        let (expected, run) = (Some(run.started_ms), Some(run));
        let set = Command::SetBalancer(SetBalancer { run, expected });
        self.log.propose(set).await.map(drop)
    }
}

pub(crate) struct Balancer {
    scm: Arc<Scm>,
    /// The term and the start time of the run that the other fields belong to.
    run: Option<(u64, u64)>,
    /// Monotonic time at which the current iteration gives up. `None` between iterations.
    deadline: Option<Duration>,
    /// Monotonic time before which no iteration starts.
    not_before: Duration,
}

#[async_trait]
impl Worker for Balancer {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        let services = self.scm.store.model().services().clone();
        let current = self
            .scm
            .log
            .serving_term()
            .zip(services.running_balancer().cloned());
        let key = current.as_ref().map(|(term, run)| (*term, run.started_ms));
        if self.run != key {
            (self.run, self.deadline, self.not_before) = (key, None, Duration::ZERO);
            self.scm.moves.lock().clear();
        }
        let Some((_, run)) = current.filter(|_| !self.scm.in_safe_mode()) else {
            return Ok(Next::WhenWoken);
        };
        let next = match self.deadline {
            _ if services.replication_stopped => Ok(Next::After(POLL_INTERVAL)),
            Some(deadline) => self.await_moves(run, deadline).await,
            None => self.begin_iteration(run).await,
        };
        match next {
            Err(ScmError::NotLeader | ScmError::ShuttingDown | ScmError::Refused(_)) => {
                Ok(Next::After(POLL_INTERVAL))
            }
            other => Ok(other?),
        }
    }
}

impl Balancer {
    pub(crate) fn new(scm: Arc<Scm>) -> Self {
        Self {
            scm,
            run: None,
            deadline: None,
            not_before: Duration::ZERO,
        }
    }

    async fn begin_iteration(&mut self, run: BalancerRun) -> Result<Next, ScmError> {
        let config = run.config.clone().unwrap_or_default();
        let plan = self.scm.plan_moves(&config).await?;
        let now = self.scm.clock.monotonic();
        if plan.moves.is_empty() {
            self.scm.record_run(run, plan.stop_reason()).await?;
        } else if config.iterations != 0 && run.iterations >= config.iterations {
            self.scm
                .record_run(run, "The number of iterations is reached.")
                .await?;
        } else if now < self.not_before {
            return Ok(Next::After(self.not_before - now));
        } else {
            self.deadline = Some(now + Duration::from_millis(config.move_timeout_ms));
            let ids: Vec<_> = plan.moves.keys().copied().collect();
            *self.scm.moves.lock() = plan.moves;
            self.scm.replication_queue.mark(&ids);
            self.scm.workers.wake(replication::NAME);
        }
        Ok(Next::After(POLL_INTERVAL))
    }

    /// Ends the iteration once every move is done or has lost a datanode, or at the deadline.
    async fn await_moves(
        &mut self,
        mut run: BalancerRun,
        deadline: Duration,
    ) -> Result<Next, ScmError> {
        let (now, writable) = (self.scm.clock.monotonic(), self.scm.writable_nodes());
        let (done, open): (Vec<_>, Vec<_>) =
            self.scm.current_moves().into_iter().partition(|it| it.2);
        let is_possible = |it: &Move| {
            [it.source, it.target]
                .iter()
                .all(|id| writable.binary_search(id).is_ok())
        };
        if now < deadline && open.iter().any(|(_, planned, _)| is_possible(planned)) {
            return Ok(Next::After(POLL_INTERVAL));
        }
        let interval = run.config.as_ref().map_or(0, |config| config.interval_ms);
        (self.deadline, self.not_before) = (None, now + Duration::from_millis(interval));
        self.scm.moves.lock().clear();
        run.iterations += 1;
        run.moved_containers += done.len() as u64;
        run.moved_bytes += done
            .iter()
            .map(|(_, planned, _)| planned.bytes)
            .sum::<u64>();
        run.failed_containers += open.len() as u64;
        self.scm.record_run(run, "").await?;
        Ok(Next::Now)
    }
}
