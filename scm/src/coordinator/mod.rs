//! SCM's reconciliation loop. Each pass feeds reports and replicated state to the pure decision functions, and executes
//! the results through Raft and the datanodes' command queues.
//!
//! Report handlers only record changes and request a pass, so decisions never run concurrently. A periodic pass detects
//! missed heartbeats and retries actions that had no effect.

mod containers;
mod lag;
mod min_replication;
mod pipelines;
mod renewal;
mod replacement;
mod rotation;
mod striped;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::rng::Rng;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_model::Redundancy;
use ozone_placement::Rules;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_security::secret_keys::{SecretKey, SecretKeys};
use tokio_util::sync::CancellationToken;

use crate::cluster::{ClusterMap, PipelinePlanner};
use crate::config::settings::Settings;
use crate::container::replicas::Replicas;
use crate::epoch::{Adoption, Epochs};
use crate::error::ScmError;
use crate::log::Log;
use crate::node::{Health, Nodes};
use crate::pipeline::reports::PipelineReports;
use crate::replication::ReplicaChanges;
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::state::ops::{AddDatanode, Command, RotateSecretKey};
use crate::state::rows::uuid_bytes;
use crate::work::{Job, WorkQueue};

/// Maximum number of concurrent Raft proposals.
const MAX_CONCURRENT_PROPOSALS: usize = 256;
/// A check visits all pipelines, so a large cluster makes fewer of them than passes.
const PASSES_PER_PIPELINE_CHECK: u32 = 5;

pub(crate) struct Coordinator {
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    reports: Arc<PipelineReports>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    planner: Arc<PipelinePlanner>,
    epochs: Arc<Epochs>,
    adoption: Arc<Adoption>,
    safemode: Arc<SafeMode>,
    changes: Arc<ReplicaChanges>,
    /// Monotonic time of the last pass over all containers in a transitional state.
    last_sweep: Option<Duration>,
    /// The last term in which this SCM ran a pass as the leader.
    term: Option<u64>,
    /// The number of forced exits from safe mode when this SCM first caught up with the log. `None` before that.
    forced_exits: Option<u64>,
    lag: lag::LagTracker,
    /// The rules and the minimum of the last pass.
    rules: Rules,
    min_replication: Redundancy,
    /// Containers that the next sweep checks again, in case their last action had no effect.
    unfinished: BTreeSet<ContainerId>,
    /// Monotonic time before which requests for a pass are only collected.
    next_pass: Duration,
    /// Monotonic time before which passes leave out the pipelines.
    next_pipeline_check: Duration,
    /// The first container after the last rotation of pipelines.
    rotated_at: Option<ContainerId>,
}

#[boxed_async]
impl Worker for Coordinator {
    fn name(&self) -> String {
        Job::Coordinator.name().to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        let now = self.clock.monotonic();
        if now < self.next_pass {
            return Ok(Next::After(self.next_pass - now));
        }
        self.next_pass = now + self.cluster.round_spacing();
        let ticket = self.work_queue.requested();
        let result = self.run_pass().await;
        self.work_queue.finish(ticket);
        match result {
            // The next leader takes over.
            Ok(()) | Err(ScmError::NotLeader | ScmError::ShuttingDown) => {
                Ok(Next::After(self.settings.health_interval))
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl Coordinator {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        rng: &Arc<dyn Rng>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        reports: &Arc<PipelineReports>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        planner: &Arc<PipelinePlanner>,
        epochs: &Arc<Epochs>,
        adoption: &Arc<Adoption>,
        safemode: &Arc<SafeMode>,
        changes: &Arc<ReplicaChanges>,
    ) -> Self {
        Self {
            settings: settings.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            reports: reports.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            planner: planner.clone(),
            epochs: epochs.clone(),
            adoption: adoption.clone(),
            safemode: safemode.clone(),
            changes: changes.clone(),
            last_sweep: None,
            term: None,
            forced_exits: None,
            lag: lag::LagTracker::default(),
            rules: Rules::default(),
            min_replication: Redundancy::ONE,
            unfinished: BTreeSet::default(),
            next_pass: Duration::ZERO,
            next_pipeline_check: Duration::ZERO,
            rotated_at: None,
        }
    }

    async fn run_pass(&mut self) -> Result<(), ScmError> {
        let now = self.clock.monotonic();
        let term = self.log.serving_term();
        let is_new_epoch = self
            .epochs
            .begin_epoch_if_behind(|| self.next_key())
            .await?;
        let is_new_leader = is_new_epoch || (term.is_some() && self.term != term);
        if is_new_leader || (self.forced_exits.is_none() && self.log.has_caught_up()) {
            self.cluster.track_recorded(now);
            self.safemode.track_containers();
            self.adoption.mark_adoptable();
            self.term = term;
            let exits = self.store.model().safe_mode().exits;
            self.forced_exits.get_or_insert(exits);
        }
        self.refresh_health(now);
        self.epochs.forget_dead_witnesses(now).await?;
        self.forget_lost_replicas();
        if term.is_some() && !self.epochs.is_outdated() {
            self.follow_min_replication(is_new_leader);
            let interval = self.settings.health_interval;
            let sweep = self.last_sweep.is_none_or(|last| now - last >= interval);
            if sweep {
                self.last_sweep = Some(now);
                self.check_lag(now);
                self.work_queue.mark(std::mem::take(&mut self.unfinished));
            }
            self.rotate_key().await?;
            let checks_pipelines = now >= self.next_pipeline_check;
            let mut changed = false;
            if checks_pipelines {
                self.next_pipeline_check =
                    now + self.cluster.round_spacing() * PASSES_PER_PIPELINE_CHECK;
                self.record_datanodes().await?;
                let map = self.cluster.map();
                if std::mem::replace(&mut self.rules, map.rules()) != map.rules() {
                    self.work_queue.request_replication_sweep();
                }
                let candidates = self
                    .planner
                    .pipeline_candidates(&map, |id| self.lag.lags(id));
                self.rotate_pipelines(&candidates).await?;
                changed = self.reconcile_pipelines(&map, &candidates, now).await?;
            }
            if sweep || changed {
                let in_transition: Vec<ContainerId> = self.store.model().in_transition().collect();
                self.work_queue.mark(in_transition);
            }
            self.reconcile_containers(now).await?;
            // Containers go first, because they can close cleanly only while their pipeline exists.
            if checks_pipelines {
                self.queue_pipeline_commands(now);
            } else {
                self.work_queue.request_pass();
            }
        }
        if let Some(forced_exits) = self.forced_exits {
            self.safemode.check_exit(forced_exits, now);
        }
        Ok(())
    }

    /// Updates datanode health and discards the reports of dead datanodes.
    fn refresh_health(&self, now: Duration) {
        for node in self.cluster.removed_datanodes() {
            if self.cluster.is_silent(node) {
                self.nodes.give_up(node);
            }
        }
        let changes = self.nodes.refresh(now);
        for (node, health) in &changes {
            tracing::warn!(%node, %health, "datanode missed its heartbeats");
            if *health == Health::Dead {
                self.discard_reports(*node);
            }
        }
        if changes.iter().any(|(_, health)| *health == Health::Dead) {
            self.work_queue.request_replication_sweep();
            self.work_queue.wake(Job::BlockDeletion);
        }
    }

    /// Discards the reports of a dead datanode, unless it has registered again in the meantime.
    fn discard_reports(&self, node: DatanodeId) {
        let Some(report_sequence) = self.nodes.report_sequence(node) else {
            return;
        };
        let _guard = report_sequence.lock();
        let view = self.nodes.view(node);
        if view.is_some_and(|view| view.health == Health::Dead) {
            self.reports.drop_node(node);
            let held = self.replicas.drop_node(node);
            self.store.settled().unsettle(held.iter().copied());
            self.changes.replicas_changed(held);
        }
    }

    /// Creates the first signing key, or a new key when rotation is due.
    async fn rotate_key(&self) -> Result<(), ScmError> {
        let (policy, now_ms) = (&self.settings.keys, self.clock.wall_ms());
        let known: Vec<_> = self.store.model().keys().to_vec();
        let keys = SecretKeys::new(known.iter().map(|key| key.as_ref().clone()));
        if !keys.is_rotation_due(now_ms, policy) {
            return Ok(());
        }
        let rotate = Command::RotateSecretKey(RotateSecretKey {
            created_ms: keys.next_created_ms(now_ms, policy),
            ..self.next_key()
        });
        self.propose_all(vec![rotate]).await.map(|_| ())
    }

    fn next_key(&self) -> RotateSecretKey {
        let (lifetime, now_ms) = (self.settings.keys.expire_after, self.clock.wall_ms());
        let fresh = SecretKey::generate(self.rng.as_ref(), now_ms, lifetime);
        let previous = self.store.model().keys().last().map(|key| key.id);
        RotateSecretKey {
            id: uuid_bytes(fresh.id),
            created_ms: fresh.created_ms,
            expires_ms: fresh.expires_ms,
            key: fresh.bytes,
            previous: previous.map(uuid_bytes).unwrap_or_default(),
        }
    }

    /// Persists new and changed registrations, including any that arrived while there was no leader.
    async fn record_datanodes(&self) -> Result<(), ScmError> {
        let registered = self.nodes.registrations();
        let commands: Vec<_> = {
            let model = self.store.model();
            let is_new = |id: DatanodeId, details: &DatanodeDetailsProto, layout: u32| {
                model
                    .datanode(id)
                    .is_none_or(|known| known.details != *details || known.layout_version != layout)
            };
            let new = registered
                .iter()
                .filter(|(id, details, layout)| is_new(*id, details, *layout));
            new.map(|(_, details, layout)| {
                Command::AddDatanode(AddDatanode {
                    details: Some(details.as_ref().clone()),
                    layout_version: *layout,
                    at_ms: self.clock.wall_ms(),
                })
            })
            .collect()
        };
        self.propose_all(commands).await.map(|_| ())
    }

    /// Proposes commands concurrently, so that they share fsyncs, and returns how many were applied. A refusal is only
    /// logged: the state has changed, and the next pass decides again.
    async fn propose_all(&self, commands: Vec<Command>) -> Result<usize, ScmError> {
        let mut done = 0;
        let mut commands = commands.into_iter().peekable();
        while commands.peek().is_some() {
            let some = commands.by_ref().take(MAX_CONCURRENT_PROPOSALS);
            let proposed = join_all(some.map(|command| self.log.propose(command))).await;
            for outcome in proposed {
                match outcome {
                    Ok(_) => done += 1,
                    Err(ScmError::Refused(reason) | ScmError::NotFound(reason)) => {
                        tracing::debug!(reason, "proposal refused because the state has changed");
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(done)
    }
}
