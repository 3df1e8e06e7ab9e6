//! Decides when a datanode that leaves service can be switched off (docs/operations/hosts.md).
//!
//! The coordinator replaces its pipelines, and the replication worker copies its containers. A drain ends when neither
//! has work left. Nothing about it is stored but the operational state, so the next leader continues it.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_proto::scm::{ContainerSample, DrainProgress};

use super::{ReplicationView, Triage};
use crate::cluster::ClusterMap;
use crate::container::replicas::{Replica, Replicas};
use crate::container::{Container, LifeCycleState, id_to_wire};
use crate::error::ScmError;
use crate::log::Log;
use crate::node::{Absence, NodeView, Nodes, is_decommission, is_maintenance};
use crate::pipeline::Pipeline;
use crate::state::machine::Store;
use crate::state::ops::{Command, SetOperationalState};
use crate::state::rows::uuid_bytes;
use crate::work::WorkQueue;

/// Number of ids in a [`ContainerSample`], as in Apache Ozone.
pub(crate) const SAMPLE_SIZE: usize = 100;

/// Counts a container in a sample.
pub(crate) fn add_to_sample(sample: &mut ContainerSample, id: ContainerId) {
    sample.count += 1;
    if sample.ids.len() < SAMPLE_SIZE {
        sample.ids.push(id_to_wire(id));
    }
}

/// One datanode's drain, while its containers are checked.
struct Drain {
    node: DatanodeId,
    /// The containers that the datanode reports. `None` if it does not answer, so that it may have any it was given.
    held: Option<BTreeSet<ContainerId>>,
    /// Its pipelines, including the closed ones.
    pipelines: HashSet<PipelineId>,
    /// Pipelines that continue without the datanode.
    spared: HashSet<PipelineId>,
    progress: DrainProgress,
}

impl Drain {
    /// A container that is not closed may get its first block as long as its pipeline exists.
    fn concerns(&self, container: &Container, replicas: &[Replica]) -> bool {
        let is_unclosed = matches!(
            container.state,
            LifeCycleState::Open | LifeCycleState::Closing
        );
        (is_unclosed && self.pipelines.contains(&container.pipeline))
            || self
                .held
                .as_ref()
                .is_none_or(|held| held.contains(&container.id))
            || replicas.iter().any(|replica| replica.node == self.node)
    }

    /// Whether the datanode is a member of the container's pipeline, and is decommissioned while it is down.
    fn is_given_up(&self, view: &ReplicationView<'_>) -> bool {
        self.held.is_none()
            && view.container.members.contains(&self.node)
            && view
                .node(self.node)
                .is_some_and(|it| is_decommission(it.state))
    }

    fn check(&mut self, view: &ReplicationView<'_>, is_changing: bool) {
        let container = view.container;
        let sample = match container.state {
            _ if !self.concerns(container, view.replicas) => return,
            LifeCycleState::Deleting | LifeCycleState::Deleted => return,
            LifeCycleState::Open | LifeCycleState::Closing
                if self.spared.contains(&container.pipeline) =>
            {
                return;
            }
            LifeCycleState::Closing if self.held.is_none() && view.is_unwritten() => return,
            LifeCycleState::Closed if view.needs_no_units() => return,
            LifeCycleState::Closed if !is_changing && view.suffices(view.safe()) => return,
            LifeCycleState::Closed => &mut self.progress.under_replicated,
            // The end of its decommission would tell the operator that the disks of this datanode are no longer needed.
            _ if self.is_given_up(view) && view.may_lack_last_writes() => {
                &mut self.progress.unclosed
            }
            LifeCycleState::QuasiClosed if view.is_stuck() && view.has_enough_quasi_closed() => {
                return;
            }
            _ => &mut self.progress.unclosed,
        };
        add_to_sample(sample.get_or_insert_default(), container.id);
        let sizes = view.replicas.iter().map(|replica| replica.used_bytes);
        self.progress.bytes += sizes.max().unwrap_or(0);
    }
}

/// Whether a pipeline stays open during the maintenance of `node`: it cannot be replaced, and keeps its quorum.
fn is_spared(pipeline: &Pipeline, node: DatanodeId, nodes: &[NodeView]) -> bool {
    let is = |id, check: fn(&NodeView) -> bool| NodeView::find(nodes, id).is_some_and(check);
    let others = pipeline
        .members
        .iter()
        .filter(|id| is(**id, NodeView::is_writable));
    let writable = nodes.iter().filter(|node| node.is_writable());
    !pipeline.is_striped()
        && is(node, |node| is_maintenance(node.state))
        && others.count() >= pipeline.replication.quorum()
        && writable.count() < pipeline.replication.nodes()
}

fn is_drained(progress: &DrainProgress) -> bool {
    progress.pipelines == 0 && progress.unclosed.is_none() && progress.under_replicated.is_none()
}

/// Measures and ends the drains of datanodes.
pub(crate) struct Drains {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    triage: Arc<Triage>,
}

impl Drains {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        triage: &Arc<Triage>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            triage: triage.clone(),
        })
    }

    /// Returns the progress of each datanode in `leaving`, if all datanodes had the states in `nodes`. The replicas of a
    /// container that `is_changing` are not relied on.
    pub(crate) async fn drain_progress(
        &self,
        leaving: &[DatanodeId],
        nodes: &[NodeView],
        is_changing: impl Fn(ContainerId) -> bool,
    ) -> Vec<DrainProgress> {
        let mut drains: Vec<_> = leaving
            .iter()
            .map(|id| self.begin_check(*id, nodes))
            .collect();
        if !drains.is_empty() {
            self.triage
                .for_each_notable(self.replicas.held_by(leaving), |container| {
                    for drain in drains
                        .iter_mut()
                        .filter(|drain| container.may_be_on(drain.node))
                    {
                        let replicas = &self.replicas.of(container);
                        let view = ReplicationView {
                            container,
                            replicas,
                            nodes,
                            rules: self.cluster.rules(),
                        };
                        drain.check(&view, is_changing(container.id));
                    }
                })
                .await;
        }
        drains.into_iter().map(|drain| drain.progress).collect()
    }

    fn begin_check(&self, node: DatanodeId, nodes: &[NodeView]) -> Drain {
        let held = self.nodes.report_sequence(node).and_then(|sequence| {
            // A registration is complete only with its report.
            let _guard = sequence.lock();
            let view = self.nodes.view(node).filter(NodeView::is_usable);
            view.map(|_| self.replicas.containers_of(node))
        });
        let (pipelines, absence): (Vec<Arc<Pipeline>>, _) = {
            let model = self.store.model();
            let own = model.pipelines().filter(|it| it.members.contains(&node));
            (
                own.cloned().collect(),
                model.datanode(node).and_then(|it| it.absence),
            )
        };
        let alive = pipelines.iter().filter(|it| it.is_alive());
        let spared = alive.clone().filter(|it| is_spared(it, node, nodes));
        let spared: HashSet<_> = spared.map(|pipeline| pipeline.id).collect();
        let progress = DrainProgress {
            datanode: self
                .cluster
                .details(node)
                .map(|details| self.cluster.with_operational_state(node, details)),
            since_ms: absence.map_or(0, |absence| absence.since_ms),
            pipelines: u32::try_from(alive.count() - spared.len()).unwrap_or(u32::MAX),
            ..DrainProgress::default()
        };
        Drain {
            node,
            held,
            pipelines: pipelines.iter().map(|it| it.id).collect(),
            spared,
            progress,
        }
    }

    /// Returns the datanodes that are being drained, or whose maintenance has an end.
    pub(crate) fn pending_absences(&self) -> Vec<(DatanodeId, Absence)> {
        let model = self.store.model();
        let all = model
            .datanodes()
            .filter_map(|node| Some((node.id, node.absence?)));
        all.filter(|(_, absence)| absence.goal().is_some() || absence.until_ms.is_some())
            .collect()
    }

    /// Records the ends of drains and of maintenances.
    pub(super) async fn advance_absences(
        &self,
        pending: &[(DatanodeId, Absence)],
        is_changing: impl Fn(ContainerId) -> bool,
    ) -> Result<(), ScmError> {
        let now_ms = self.clock.wall_ms();
        let (expired, mut draining): (Vec<_>, Vec<_>) = pending
            .iter()
            .copied()
            .partition(|(_, absence)| absence.until_ms.is_some_and(|end| end <= now_ms));
        for (node, absence) in expired {
            self.change_absence(node, absence, None).await?;
        }
        draining.retain(|(_, absence)| absence.goal().is_some());
        let ids: Vec<_> = draining.iter().map(|(node, _)| *node).collect();
        let progress = self
            .drain_progress(&ids, &self.cluster.node_views(), is_changing)
            .await;
        for ((node, absence), progress) in draining.into_iter().zip(progress) {
            if let Some(goal) = absence.goal().filter(|_| is_drained(&progress)) {
                let state = goal.into();
                self.change_absence(node, absence, Some(Absence { state, ..absence }))
                    .await?;
            }
        }
        Ok(())
    }

    async fn change_absence(
        &self,
        node: DatanodeId,
        from: Absence,
        to: Option<Absence>,
    ) -> Result<(), ScmError> {
        let set = SetOperationalState {
            nodes: vec![uuid_bytes(node)],
            absence: to,
            expected: Some(from),
        };
        match self.log.propose(Command::SetOperationalState(set)).await {
            Ok(_) => {
                let state = to.unwrap_or_default().state().as_str_name();
                tracing::info!(%node, state, "datanode changed its operational state");
                self.work_queue.request_pass();
                self.work_queue.request_replication_sweep();
                Ok(())
            }
            // An administrator was faster.
            Err(ScmError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
