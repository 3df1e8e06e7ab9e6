//! The worker that runs the iterations of the balancer.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_proto::scm::BalancerRun;
use tokio_util::sync::CancellationToken;

use super::Balancer;
use crate::cluster::ClusterMap;
use crate::error::ScmError;
use crate::log::Log;
use crate::replication::{Move, Moves};
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::work::{Job, WorkQueue};

/// Interval between checks of an iteration's moves.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Begins each iteration of a run, and waits for its moves.
pub(crate) struct BalancerWorker {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    safemode: Arc<SafeMode>,
    moves: Arc<Moves>,
    balancer: Arc<Balancer>,
    /// The term and the start time of the run that the other fields belong to.
    run: Option<(u64, u64)>,
    /// Monotonic time at which the current iteration gives up. `None` between iterations.
    deadline: Option<Duration>,
    /// Monotonic time before which no iteration starts.
    not_before: Duration,
}

#[boxed_async]
impl Worker for BalancerWorker {
    fn name(&self) -> String {
        Job::Balancer.name().to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        let services = self.store.model().services().clone();
        let current = self
            .log
            .serving_term()
            .zip(services.running_balancer().cloned());
        let key = current.as_ref().map(|(term, run)| (*term, run.started_ms));
        if self.run != key {
            (self.run, self.deadline, self.not_before) = (key, None, Duration::ZERO);
            self.moves.clear();
        }
        let Some((_, run)) = current.filter(|_| !self.safemode.is_on()) else {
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

impl BalancerWorker {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        safemode: &Arc<SafeMode>,
        moves: &Arc<Moves>,
        balancer: &Arc<Balancer>,
    ) -> Self {
        Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            safemode: safemode.clone(),
            moves: moves.clone(),
            balancer: balancer.clone(),
            run: None,
            deadline: None,
            not_before: Duration::ZERO,
        }
    }

    async fn begin_iteration(&mut self, run: BalancerRun) -> Result<Next, ScmError> {
        let config = run.config.clone().unwrap_or_default();
        let plan = self.balancer.plan_moves(&config).await?;
        let now = self.clock.monotonic();
        if plan.moves.is_empty() {
            self.balancer.record_run(run, plan.stop_reason()).await?;
        } else if config.iterations != 0 && run.iterations >= config.iterations {
            self.balancer
                .record_run(run, "The number of iterations is reached.")
                .await?;
        } else if now < self.not_before {
            return Ok(Next::After(self.not_before - now));
        } else {
            self.deadline = Some(now + Duration::from_millis(config.move_timeout_ms));
            let ids: Vec<_> = plan.moves.keys().copied().collect();
            self.moves.set(plan.moves);
            self.work_queue.checks().mark(&ids);
            self.work_queue.wake(Job::Replication);
        }
        Ok(Next::After(POLL_INTERVAL))
    }

    /// Ends the iteration once every move is done or has lost a datanode, or at the deadline.
    async fn await_moves(
        &mut self,
        mut run: BalancerRun,
        deadline: Duration,
    ) -> Result<Next, ScmError> {
        let (now, writable) = (self.clock.monotonic(), self.cluster.writable_nodes());
        let (done, open): (Vec<_>, Vec<_>) = self
            .balancer
            .current_moves()
            .into_iter()
            .partition(|it| it.2);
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
        self.moves.clear();
        run.iterations += 1;
        run.moved_containers += done.len() as u64;
        run.moved_bytes += done
            .iter()
            .map(|(_, planned, _)| planned.bytes)
            .sum::<u64>();
        run.failed_containers += open.len() as u64;
        self.balancer.record_run(run, "").await?;
        Ok(Next::Now)
    }
}
