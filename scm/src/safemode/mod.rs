//! Safe mode: after a start, SCM allocates no blocks until it has rebuilt enough soft state.
//!
//! Safe mode ends when the configured number of datanodes has registered, the configured share of non-empty closed
//! containers can be read, and the open pipelines (at least one) are reported. Every coordinator pass checks
//! these rules, on followers too. After that only an administrator can put a running SCM into safe mode.

mod startup;
mod status;

use std::sync::Arc;
use std::time::Duration;

use ozone_common::ids::ContainerId;
use ozone_proto::hdds::LifeCycleState;

use self::startup::{ReportCounts, Startup};
use crate::config::settings::Settings;
use crate::container::id_map::IdSet;
use crate::container::replicas::Replicas;
use crate::epoch::Epochs;
use crate::error::ScmError;
use crate::log::Log;
use crate::node::Nodes;
use crate::pipeline::reports::PipelineReports;
use crate::state::machine::Store;
use crate::state::ops::{Command, SetSafeMode};
use crate::work::WorkQueue;

/// The reason for a safe mode that no rule ends.
const ENTERED: &str = "an administrator has entered it: run `ozone admin safemode exit`";

/// Combines the three causes of safe mode: a start, an outdated state, and an administrator.
pub(crate) struct SafeMode {
    settings: Arc<Settings>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    reports: Arc<PipelineReports>,
    work_queue: Arc<WorkQueue>,
    epochs: Arc<Epochs>,
    startup: Startup,
}

impl SafeMode {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Arc<Settings>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        reports: &Arc<PipelineReports>,
        work_queue: &Arc<WorkQueue>,
        epochs: &Arc<Epochs>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            reports: reports.clone(),
            work_queue: work_queue.clone(),
            epochs: epochs.clone(),
            startup: Startup::new(settings.safemode),
        })
    }

    /// Returns why SCM is in safe mode, or `None` if it is not.
    pub(crate) fn reason(&self) -> Option<String> {
        if let Some(reason) = self.epochs.outdated_reason() {
            return Some(reason);
        }
        if self.store.model().safe_mode().entered {
            return Some(ENTERED.to_owned());
        }
        self.startup.is_on().then(|| self.startup.reason())
    }

    pub(crate) fn is_on(&self) -> bool {
        self.startup.is_on() || self.epochs.is_outdated() || self.store.model().safe_mode().entered
    }

    /// Sets the containers that safe mode waits for.
    pub(crate) fn track_containers(&self) {
        if !self.startup.is_on() {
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
        self.startup.track(replicated, striped);
        // Some reports may have arrived already.
        for node in self.nodes.views() {
            let held: Vec<_> = self.replicas.containers_of(node.id).into_iter().collect();
            self.count_readable(&held);
        }
    }

    /// Records which of these containers can be read.
    pub(crate) fn count_readable(&self, containers: &[ContainerId]) {
        let mut awaited = self.startup.unseen_among(containers);
        awaited.retain(|id| {
            let found = self.store.model().container(*id);
            found.is_none_or(|it| {
                it.state != LifeCycleState::Closed
                    || it.distinct(&self.replicas.of(&it)) >= it.replication.min_readable()
            })
        });
        self.startup.seen(&awaited);
    }

    /// Ends the safe mode of the start if its rules are met, or the log has more than `forced_exits` forced exits.
    pub(crate) fn check_exit(&self, forced_exits: u64, now: Duration) {
        if !self.startup.is_on() {
            return;
        }
        if self.store.model().safe_mode().exits > forced_exits {
            tracing::warn!("left safe mode at an administrator's request");
            self.startup.force_exit();
            return self.work_queue.resume_workers();
        }
        // After the grace period, unreported pipelines no longer keep the whole cluster in safe mode.
        let grace = (self.settings.heartbeat * 2).max(Duration::from_secs(10));
        let waiting = self.nodes.uptime(now) < grace;
        let mut counts = ReportCounts {
            datanodes: self.nodes.registered(),
            ..ReportCounts::default()
        };
        let pipelines: Vec<_> = self.store.model().raft_pipelines().cloned().collect();
        for pipeline in pipelines.iter().filter(|p| p.is_open()) {
            let three = usize::from(pipeline.replication.nodes() > 1);
            if self.reports.is_reported(pipeline) {
                counts.pipelines_reported += 1;
                counts.threes_reported += three;
            } else if waiting {
                counts.pipelines_awaited += 1;
                counts.threes_awaited += three;
            }
        }
        if self.startup.check_exit(counts) {
            tracing::info!(datanodes = counts.datanodes, "left safe mode");
            self.work_queue.resume_workers();
        }
    }

    /// Enters or leaves safe mode for an administrator.
    pub(crate) async fn set(&self, on: bool) -> Result<(), ScmError> {
        self.log
            .propose(Command::SetSafeMode(SetSafeMode { on }))
            .await?;
        tracing::warn!(on, "an administrator has set safe mode");
        if !on {
            self.startup.force_exit();
            self.work_queue.resume_workers();
        }
        Ok(())
    }
}
