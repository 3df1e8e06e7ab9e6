//! Pipelines for writers that need every member: those of striped and of staged blocks.
//!
//! Such a writer cannot wait until a failed datanode is silent. SCM opens a pipeline without the datanodes that it excludes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_model::StoragePolicy;
use ozone_placement::Placer;
use ozone_proto::hdds::block::Purpose;
use ozone_proto::space::Room;

use super::Allocator;
use super::allocate::{BlockRequest, PIPELINE_WAIT_TIMEOUT};
use crate::container::Container;
use crate::error::ScmError;
use crate::pipeline::{self, Pipeline, PipelineState};
use crate::state::ops::{AddPipeline, ClosePipeline, Command};
use crate::state::rows::uuid_bytes;

/// With this many pipelines of one redundancy for each datanode, a new one replaces the oldest.
const MAX_PIPELINES_PER_NODE: usize = 2;
/// A datanode that has its share of the open pipelines keeps this part of its claim, in case the rule needs it.
const LEAST_CLAIM: f64 = 1e-4;
/// Maximum number of pipelines that one request adds. A writer without any pipeline waits for their creation.
const MAX_ADDED_PIPELINES: usize = 16;
/// How long new striped pipelines avoid a datanode that has failed to create a unit.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

/// Returns the number of open pipelines of `width` units that keeps all `disks` of so many `nodes` busy. A unit that shares
/// its disk slows two whole pipelines, so the last few disks stay without one, unless a whole datanode would.
fn striped_pipelines(nodes: usize, disks: usize, width: usize) -> usize {
    (disks / width).max(nodes.div_ceil(width)).min(nodes)
}

impl Allocator {
    /// Returns at least one open pipeline whose members can all be written. Fails at once if too few datanodes can.
    pub(super) async fn whole_pipelines(
        self: &Arc<Self>,
        request: &BlockRequest,
    ) -> Result<Vec<Arc<Pipeline>>, ScmError> {
        let mut request = request.clone();
        let deadline = self.clock.monotonic() + PIPELINE_WAIT_TIMEOUT;
        loop {
            self.log.require_leader()?;
            let mut open = self.suitable_pipelines(&request);
            open.retain(|it| it.is_open());
            if let Some(first) = open.first() {
                self.widen_in_background(first, &request);
                return Ok(open);
            }
            let left = deadline.saturating_sub(self.clock.monotonic());
            if left.is_zero() {
                return Err(ScmError::NoPipeline {
                    replication: request.replication.to_string(),
                    reason: "the members of a new one do not answer".to_owned(),
                });
            }
            let opening = {
                let _guard = self.pipeline_creation.lock().await;
                match self.suitable_pipelines(&request).pop() {
                    Some(pipeline) => pipeline,
                    None => self.add_pipeline_for(&request).await?.0,
                }
            };
            let failed = tokio::select! {
            biased;
            () = self.await_opening(opening.id) => continue,
            () = self.clock.sleep(left) => continue,
            failed = self.replaceable_failures(&opening, &request) => failed,
            };
            request.excluded.nodes.extend(failed);
        }
    }

    /// Gives up a new striped container at once, so that the waiting writers get one without `node`.
    pub(crate) fn unit_creation_failed(&self, container: ContainerId, node: DatanodeId) {
        self.unit_failures
            .lock()
            .insert(node, self.clock.monotonic());
        self.work_queue.request_close(container);
    }

    /// Returns the available datanodes that can join a new pipeline.
    fn possible_members(&self, request: &BlockRequest) -> Vec<DatanodeId> {
        let mut nodes = self.available_nodes(request);
        if request.replication.scheme().is_some() {
            let (now, mut failures) = (self.clock.monotonic(), self.unit_failures.lock());
            failures.retain(|_, at| now < *at + FAILURE_PAUSE);
            nodes.retain(|id| !failures.contains_key(id));
        }
        nodes
    }

    fn alive_pipelines(&self, policy: StoragePolicy) -> Vec<Arc<Pipeline>> {
        let model = self.store.model();
        model
            .pipelines()
            .filter(|it| it.is_alive() && it.policy() == policy)
            .cloned()
            .collect()
    }

    /// Compaction gets full datanodes only as the last resort, and only while deletion can return their space.
    fn granted_purpose(&self, request: &BlockRequest) -> Purpose {
        if request.purpose == Purpose::Growth
            || self.epochs.is_deletion_suspended()
            || self
                .cluster
                .has_room_for(&self.cluster.node_views(), request.replication)
        {
            return Purpose::Growth;
        }
        request.purpose
    }

    /// Returns the datanodes that can take part, in id order. Staged writes go to full ones too, and get their error.
    fn available_nodes(&self, request: &BlockRequest) -> Vec<DatanodeId> {
        let purpose = self.granted_purpose(request);
        let has_room = |id| match purpose {
            Purpose::Growth => self.nodes.room(id) != Room::Full,
            Purpose::Conversion => self.nodes.largest_free(id) > 0,
            Purpose::Rewrite => true,
        };
        let mut nodes = self.cluster.live_nodes();
        let model = self.store.model();
        nodes.retain(|id| {
            model.datanode(*id).is_some()
                && !request.excluded.nodes.contains(id)
                && (request.is_staged || has_room(*id))
        });
        nodes
    }

    /// Returns the open and opening pipelines that suit a request. Closes the striped containers that are too full.
    fn suitable_pipelines(&self, request: &BlockRequest) -> Vec<Arc<Pipeline>> {
        let takes_block = |container: Arc<Container>| {
            let size = request
                .size
                .div_ceil(request.replication.min_readable() as u64);
            if self.replicas.used_bytes(&container).saturating_add(size)
                > self.settings.container_size
            {
                self.work_queue.request_close(container.id);
            }
            !self.work_queue.is_close_requested(container.id)
                && !request.excluded.containers.contains(&container.id)
        };
        let available = self.available_nodes(request);
        let mut pipelines = self.alive_pipelines(request.policy());
        pipelines.retain(|it| {
            it.state != PipelineState::PipelineDormant
                && request.excluded.allows(it)
                && it
                    .members
                    .iter()
                    .all(|id| available.binary_search(id).is_ok())
                && (!it.is_striped() || self.store.striped_container(it).is_some_and(takes_block))
        });
        pipelines
    }

    /// Adds a striped pipeline for each requested block, while there are too few to keep all disks busy.
    fn widen_in_background(self: &Arc<Self>, open: &Pipeline, request: &BlockRequest) {
        if !open.is_striped() {
            return;
        }
        let Ok(guard) = self.pipeline_creation.clone().try_lock_owned() else {
            return;
        };
        let nodes = self.possible_members(request).len();
        let disks = nodes * self.nodes.fewest_disks(&open.members).max(1);
        let missing = striped_pipelines(nodes, disks, open.members.len())
            .saturating_sub(self.alive_pipelines(open.policy()).len());
        if missing == 0 {
            return;
        }
        let (allocator, request) = (self.clone(), request.clone());
        tokio::spawn(async move {
            let mut members = Vec::new();
            for _ in 0..request.count.min(missing.min(MAX_ADDED_PIPELINES) as u64) {
                match allocator.add_pipeline_for(&request).await {
                    Ok((added, _)) => members.extend_from_slice(&added.members),
                    Err(error) => {
                        tracing::debug!(%error, "cannot create an additional pipeline");
                        break;
                    }
                }
            }
            drop(guard);
            if !members.is_empty() {
                allocator.work_queue.wait_for_pass().await;
                allocator.prober.request_heartbeats(&members).await;
            }
        });
    }

    /// Adds a pipeline on available datanodes, in proportion to their shares. Returns it, with its container if it is striped.
    pub(crate) async fn add_pipeline_for(
        &self,
        request: &BlockRequest,
    ) -> Result<(Arc<Pipeline>, ContainerId), ScmError> {
        let replication = request.replication;
        if replication.scheme().is_some() {
            self.epochs.skip_container_ids().await?;
            self.forget_use_of_closed_containers();
        }
        let alive = self.alive_pipelines(request.policy());
        let mut load = HashMap::<DatanodeId, usize>::new();
        for member in alive.iter().flat_map(|it| &it.members) {
            *load.entry(*member).or_default() += 1;
        }
        let (map, available) = (self.cluster.map(), self.possible_members(request));
        let is_available = |id| available.binary_search(&id).is_ok();
        let placer = Placer::with_room(&map, request.policy(), &is_available)
            .or_else(|| Placer::new(&map, replication, None, &is_available));
        let claim = |id, share: f64| {
            let due = share * (alive.len() + 1) as f64 - load.get(&id).copied().unwrap_or(0) as f64;
            due.max(share * LEAST_CLAIM)
        };
        let members = placer.and_then(|it| it.draw(&claim, &*self.rng));
        let members = members.ok_or_else(|| self.shortage(replication, available.len()))?;
        let at_ms = self.clock.wall_ms();
        if alive.len() >= map.nodes().len() * MAX_PIPELINES_PER_NODE
            && let Some(oldest) = alive.iter().min_by_key(|it| it.changed_ms)
        {
            let id = uuid_bytes(oldest.id);
            self.log
                .propose(Command::ClosePipeline(ClosePipeline { id, at_ms }))
                .await?;
        }
        let id = pipeline::id::generate(&*self.rng, request.policy());
        let leader = members.first().filter(|_| replication.scheme().is_none());
        let add = AddPipeline {
            id: uuid_bytes(id),
            factor: replication.factor().into(),
            scheme: replication.ec_config(),
            members: members.iter().copied().map(uuid_bytes).collect(),
            suggested_leader: leader.copied().map(uuid_bytes).unwrap_or_default(),
            owner: request.owner.clone(),
            at_ms,
        };
        let container = ContainerId(self.log.propose(Command::AddPipeline(add)).await?);
        let added = self.store.model().pipeline(id).cloned();
        self.work_queue.request_pass();
        Ok((
            added.ok_or_else(|| self.shortage(replication, available.len()))?,
            container,
        ))
    }

    /// Waits until a new pipeline has opened or closed.
    async fn await_opening(&self, id: PipelineId) {
        let mut passes = self.work_queue.watch();
        let is_opening = || {
            let found = self.store.model().pipeline(id).cloned();
            found.is_some_and(|it| {
                it.state == PipelineState::PipelineAllocated
                    && (!it.is_striped() || self.store.striped_container(&it).is_some())
            })
        };
        while is_opening() && passes.changed().await.is_ok() {}
    }

    /// Makes the members of a new pipeline fetch their commands. Returns only if some fail, and others can replace them.
    async fn replaceable_failures(
        &self,
        pipeline: &Pipeline,
        request: &BlockRequest,
    ) -> Vec<DatanodeId> {
        self.work_queue.wait_for_pass().await;
        let failed = self.prober.request_heartbeats(&pipeline.members).await;
        let mut others = self.possible_members(request);
        others.retain(|id| !failed.contains(id));
        if failed.is_empty() || others.len() < pipeline.members.len() {
            return std::future::pending().await;
        }
        failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_units_reach_every_datanode_and_otherwise_share_no_disk() {
        assert_eq!(striped_pipelines(9, 36, 5), 7);
        assert_eq!(striped_pipelines(7, 7, 5), 2);
        assert_eq!(striped_pipelines(5, 5, 5), 1);
    }
}
