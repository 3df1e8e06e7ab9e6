//! The worker that runs the iterations of the balancer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_placement::balance::Move;
use ozone_proto::scm::BalancerRun;
use tokio_util::sync::CancellationToken;

use super::Balancer;
use super::automatic::{AWAITS, Pending, SPREAD};
use crate::cluster::ClusterMap;
use crate::error::ScmError;
use crate::log::Log;
use crate::replication::Moves;
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::work::{Job, WorkQueue};

/// Interval between checks of an iteration's moves.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between comparisons of the map while no run is in progress.
const MAP_INTERVAL: Duration = Duration::from_secs(3);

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
    delay: Duration,
    pending: Option<Pending>,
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
        if self.log.serving_term().is_none() || self.safemode.is_on() {
            return Ok(Next::WhenWoken);
        }
        let next = match (current, self.deadline) {
            _ if services.replication_stopped => Ok(Next::After(POLL_INTERVAL)),
            (Some((_, run)), Some(deadline)) => self.await_moves(run, deadline).await,
            (Some((_, run)), None) => self.begin_iteration(run).await,
            (None, _) => {
                let followed = self
                    .balancer
                    .follow_map(&mut self.pending, self.delay)
                    .await;
                followed.map(|()| Next::After(MAP_INTERVAL))
            }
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
        delay: Duration,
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
            delay,
            pending: None,
        }
    }

    async fn begin_iteration(&mut self, mut run: BalancerRun) -> Result<Next, ScmError> {
        let config = run.config.clone().unwrap_or_default();
        if config.automatic && !self.balancer.is_calm() {
            return Ok(Next::After(POLL_INTERVAL));
        }
        let plan = self.balancer.plan_moves(&config).await?;
        let now = self.clock.monotonic();
        if plan.moves.is_empty() {
            let reason = if config.automatic && plan.awaits {
                run.map_digest = 0;
                AWAITS
            } else if config.automatic {
                SPREAD
            } else {
                plan.stop_reason()
            };
            self.balancer.record_run(run, reason).await?;
        } else if config.iterations != 0 && run.iterations >= config.iterations {
            self.balancer
                .record_run(run, "The number of iterations is reached.")
                .await?;
        } else if now < self.not_before {
            return Ok(Next::After(self.not_before - now));
        } else {
            self.deadline = Some(now + Duration::from_millis(config.move_timeout_ms));
            let ids: Vec<_> = plan.moves.keys().copied().collect();
            for id in &ids {
                let found = self.store.model().container(*id);
                if found.is_some_and(|it| it.accepts_commits()) {
                    self.work_queue.request_close(*id);
                }
            }
            let later = if config.automatic {
                plan.later_bytes
            } else {
                0
            };
            self.balancer.later_bytes.store(later, Ordering::Relaxed);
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
