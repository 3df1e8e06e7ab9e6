//! Surveys: counts of the copies of all data, by evidence that is newer than the request
//! (docs/design/repair.md).
//!
//! SCM [probes](probe) the datanodes, and then [counts](count) the replicas of each container. The newest commit in
//! these reports is the container's watermark. Under constant writes some replicas are always behind it, so SCM probes
//! their datanodes again, and keeps the watermark fixed.

mod count;
mod probe;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::backoff::Backoff;
use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_proto::scm::{Survey, SurveyRequest};
use tokio::time::{Instant, sleep};

use self::count::{Count, Evidence};
pub(crate) use self::probe::Prober;
use crate::cluster::ClusterMap;
use crate::container::Container;
use crate::container::replicas::Replicas;
use crate::error::ScmError;
use crate::lock::RwLock;
use crate::log::Log;
use crate::node::{NodeView, OperationalState};
use crate::pipeline::{Pipeline, PipelineState};
use crate::replication::{ReplicationView, Triage};
use crate::state::machine::Store;

/// How long replicas may take to reach their watermark.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// This long after a close, a replica that is behind needs a repair, for which a survey does not wait.
const RECENT_CLOSE_MS: u64 = 10_000;
/// The pause before replicas are probed again. It doubles with each round.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// At most this many containers wait for replicas to catch up. Further ones are counted at once.
const MAX_WAITING: usize = 100_000;
/// How long callers that poll share a survey, for each datanode and each container.
const REUSE_PER_DATANODE: Duration = Duration::from_millis(10);
const REUSE_PER_CONTAINER: Duration = Duration::from_micros(20);

struct Finished {
    survey: Survey,
    term: u64,
    began: Instant,
    reuse_until: Instant,
}

/// Runs one survey at a time. Callers that arrive during one share the next.
pub(crate) struct Surveys {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    replicas: Arc<Replicas>,
    cluster: Arc<ClusterMap>,
    triage: Arc<Triage>,
    prober: Arc<Prober>,
    /// Locked while a survey runs.
    last: Arc<tokio::sync::Mutex<Option<Finished>>>,
    /// From the last survey, for the containers that accepted commits then.
    watermarks: RwLock<HashMap<ContainerId, u64>>,
}

impl Surveys {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        replicas: &Arc<Replicas>,
        cluster: &Arc<ClusterMap>,
        triage: &Arc<Triage>,
        prober: &Arc<Prober>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            replicas: replicas.clone(),
            cluster: cluster.clone(),
            triage: triage.clone(),
            prober: prober.clone(),
            last: Arc::default(),
            watermarks: RwLock::default(),
        })
    }

    /// Returns the newest commit that each replica should have reported by now. Heartbeats arrive at different times, so
    /// only a survey can raise it while the container accepts commits.
    pub(crate) fn watermark(&self, view: &ReplicationView<'_>) -> u64 {
        if !view.container.accepts_commits() {
            return view.newest_commit();
        }
        let surveyed = self.watermarks.read().get(&view.container.id).copied();
        surveyed.unwrap_or(0)
    }

    /// Returns a survey that has begun after this call, unless the request allows a recent one.
    pub(crate) async fn survey(
        self: &Arc<Self>,
        request: &SurveyRequest,
    ) -> Result<Survey, ScmError> {
        let asked = Instant::now();
        let stopping = self.cluster.resolve_datanodes(&request.stopping)?;
        let mut last = self.last.clone().lock_owned().await;
        let term = self.log.serving_term().ok_or(ScmError::NotLeader)?;
        let is_shared = stopping.is_empty();
        if let Some(last) = last.as_ref().filter(|last| is_shared && last.term == term)
            && (last.began > asked || (request.allow_recent && asked < last.reuse_until))
        {
            return Ok(last.survey.clone());
        }
        let surveys = self.clone();
        // A task of its own, so that callers that give up early still get a result later.
        let running = tokio::spawn(async move {
            let began = Instant::now();
            let (survey, reuse) = Run::new(&surveys, stopping).finish().await;
            if is_shared {
                let (survey, reuse_until) = (survey.clone(), Instant::now() + reuse);
                *last = Some(Finished {
                    survey,
                    term,
                    began,
                    reuse_until,
                });
            }
            survey
        });
        let survey = running.await.map_err(|_| ScmError::ShuttingDown)?;
        if self.log.serving_term() != Some(term) {
            return Err(ScmError::NotLeader);
        }
        Ok(survey)
    }

    /// Returns the pipelines whose members must follow.
    fn running_pipelines(&self) -> Vec<Arc<Pipeline>> {
        let model = self.store.model();
        let running = model.raft_pipelines().filter(|pipeline| {
            matches!(
                pipeline.state,
                PipelineState::PipelineOpen | PipelineState::PipelineDormant
            )
        });
        running.cloned().collect()
    }
}

/// One survey in progress.
struct Run<'a> {
    surveys: &'a Surveys,
    nodes: Vec<NodeView>,
    pipelines: Vec<Arc<Pipeline>>,
    evidence: Evidence,
    count: Count,
    /// The containers whose replicas may still catch up, with their watermarks.
    waiting: Vec<(ContainerId, u64)>,
    /// The datanodes of those replicas.
    behind: BTreeSet<DatanodeId>,
}

impl<'a> Run<'a> {
    fn new(surveys: &'a Surveys, stopping: Vec<DatanodeId>) -> Self {
        let nodes = surveys.cluster.node_views();
        Self {
            surveys,
            count: Count::new(surveys.clock.wall_ms(), stopping, &nodes),
            nodes,
            pipelines: surveys.running_pipelines(),
            evidence: Evidence::default(),
            waiting: Vec::new(),
            behind: BTreeSet::new(),
        }
    }

    /// Returns the survey, and how long it may be reused.
    async fn finish(mut self) -> (Survey, Duration) {
        let surveys = self.surveys;
        let expected = self
            .nodes
            .iter()
            .filter(|node| node.state != OperationalState::Decommissioned);
        let expected: BTreeSet<_> = expected.map(|node| node.id).collect();
        let mut reuse = REUSE_PER_DATANODE * expected.len() as u32;
        self.probe(expected, true).await;
        let mut watermarks = HashMap::new();
        // A settled container has all its copies, unless one of its datanodes is in doubt.
        let mut doubtful = surveys
            .replicas
            .held_by(&self.count.doubtful_nodes(&self.evidence));
        doubtful.extend(self.evidence.deleting());
        surveys
            .triage
            .for_each_notable(doubtful, |container| {
                let watermark = self.visit(container, u64::MAX, true);
                watermarks.extend(
                    container
                        .accepts_commits()
                        .then_some((container.id, watermark)),
                );
                reuse += REUSE_PER_CONTAINER;
            })
            .await;
        self.await_watermarks().await;
        *surveys.watermarks.write() = watermarks;
        self.count_unknown().await;
        let running: HashSet<_> = surveys.running_pipelines().iter().map(|it| it.id).collect();
        for pipeline in self.pipelines.iter().filter(|it| running.contains(&it.id)) {
            self.count.add_pipeline(pipeline, &self.evidence);
        }
        (self.count.finish(&self.evidence), reuse)
    }

    async fn probe(&mut self, nodes: BTreeSet<DatanodeId>, needs_search: bool) {
        let probes = self
            .surveys
            .prober
            .probe_all(nodes, &self.pipelines, needs_search);
        self.evidence.extend(probes.await);
    }

    /// Counts a container, or lets it wait. Returns its watermark, which is at most `limit`.
    fn visit(&mut self, container: &Container, limit: u64, may_wait: bool) -> u64 {
        let replicas = &self.surveys.replicas.of(container);
        let view = ReplicationView {
            container,
            replicas,
            nodes: &self.nodes,
            rules: self.surveys.cluster.rules(),
        };
        let watermark = view.newest_commit().min(limit);
        if view.has_data() {
            let behind = self.evidence.may_catch_up(&view, watermark);
            let is_recent = || {
                container.accepts_commits()
                    || self.surveys.clock.wall_ms().abs_diff(container.changed_ms) < RECENT_CLOSE_MS
            };
            if may_wait && !behind.is_empty() && is_recent() && self.waiting.len() < MAX_WAITING {
                self.waiting.push((container.id, watermark));
                self.behind.extend(behind);
            } else {
                self.count.add_container(&view, watermark, &self.evidence);
            }
        }
        watermark
    }

    async fn await_watermarks(&mut self) {
        let mut backoff = Backoff::new(FIRST_PAUSE, CATCH_UP_TIME);
        let (deadline, mut pause) = (Instant::now() + CATCH_UP_TIME, backoff.next_delay());
        while !self.waiting.is_empty() {
            sleep(pause).await;
            pause = backoff.next_delay();
            let behind = std::mem::take(&mut self.behind);
            self.probe(behind, false).await;
            let may_wait = Instant::now() + pause < deadline;
            for (id, watermark) in std::mem::take(&mut self.waiting) {
                let found = self.surveys.store.model().container(id);
                if let Some(container) = found {
                    self.visit(&container, watermark, may_wait);
                }
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    async fn count_unknown(&mut self) {
        for id in self.surveys.triage.unsettled().ids() {
            let (row, is_unknown) = {
                let model = self.surveys.store.model();
                let row = model.container(id);
                let awaits_adoption = model.predates_epoch(id) && row.is_none();
                (row, !model.has_issued(id) || awaits_adoption)
            };
            for replica in self.surveys.replicas.reported(id) {
                if is_unknown
                    || row
                        .as_ref()
                        .is_some_and(|it| replica.is_foreign_to(it.pipeline))
                {
                    self.count.add_unknown(replica.node, BTreeSet::from([id]));
                }
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}
