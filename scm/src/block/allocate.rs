//! `AllocateScmBlock`: picks a pipeline, a container and a new local id for each block.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ozone_common::ids::{BlockId, ContainerId, DatanodeId, LocalId, PipelineId};
use ozone_model::{DiskClass, Redundancy, StoragePolicy};
use ozone_proto::hdds::block::Purpose;

use super::Allocator;
use super::choose::{self, ExcludeList};
use super::local_ids::reserve_from;
use crate::container::{Container, LifeCycleState};
use crate::error::ScmError;
use crate::node::{Health, OperationalState};
use crate::pipeline::Pipeline;
use crate::state::ops::{AddContainer, Command, SequenceRange, sequence};
use crate::state::rows::uuid_bytes;

/// Maximum number of blocks per request.
pub(crate) const MAX_BLOCKS_PER_REQUEST: u64 = 10_000;
/// How long a request waits for a pipeline to open. Exceeds the time that a new pipeline waits for its third member.
pub(super) const PIPELINE_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// For this long after its start, SCM expects the datanodes of a new cluster to join.
const JOIN_PERIOD: Duration = Duration::from_secs(60);
/// Once a pipeline has this multiple of its target number of open containers, exclude lists no longer cause new
/// containers to be created.
const EXCLUSION_BOUND: usize = 4;
/// A request of a large cluster looks at so many pipelines, or at one for each block. It looks at all of them if fewer than
/// a quarter of those are faultless.
const SAMPLED_PIPELINES: usize = 32;

#[derive(Debug, Clone)]
pub(crate) struct BlockRequest {
    /// Size of each block in bytes.
    pub(crate) size: u64,
    pub(crate) count: u64,
    pub(crate) replication: Redundancy,
    pub(crate) class: DiskClass,
    /// The requesting service.
    pub(crate) owner: String,
    pub(crate) excluded: ExcludeList,
    /// The blocks are replicated, and their writer needs all members.
    pub(crate) is_staged: bool,
    pub(crate) purpose: Purpose,
}

impl BlockRequest {
    pub(super) fn policy(&self) -> StoragePolicy {
        self.replication.on(self.class)
    }

    /// Describes an administrator's request for a pipeline.
    pub(crate) fn without_blocks(replication: Redundancy, owner: &str) -> Self {
        Self {
            size: 0,
            count: 0,
            replication,
            class: DiskClass::Disk,
            owner: owner.to_owned(),
            excluded: ExcludeList::default(),
            is_staged: false,
            purpose: Purpose::Growth,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct AllocatedBlock {
    pub(crate) id: BlockId,
    pub(crate) pipeline: Arc<Pipeline>,
}

impl Allocator {
    /// Returns the time of the container's last allocation or change of state, as far as this SCM knows.
    pub(crate) fn last_used_ms(&self, container: &Container) -> u64 {
        let allocated = self.last_used.lock().get(&container.id).copied();
        allocated.unwrap_or(0).max(container.changed_ms)
    }

    fn creation_lock(&self, pipeline: PipelineId) -> Arc<tokio::sync::Mutex<()>> {
        let mut creation_locks = self.creation_locks.lock();
        if let Some(creation_lock) = creation_locks.get(&pipeline).and_then(Weak::upgrade) {
            return creation_lock;
        }
        creation_locks.retain(|_, creation_lock| creation_lock.strong_count() > 0);
        let creation_lock = Arc::default();
        creation_locks.insert(pipeline, Arc::downgrade(&creation_lock));
        creation_lock
    }
}

impl Allocator {
    /// Allocates `request.count` blocks. Fails on a follower, in safe mode, or if no suitable pipeline opens.
    pub(crate) async fn allocate(
        self: &Arc<Self>,
        request: &BlockRequest,
    ) -> Result<Vec<AllocatedBlock>, ScmError> {
        self.log.require_leader()?;
        if let Some(reason) = self.safemode.reason() {
            return Err(ScmError::SafeMode { reason });
        }
        let limit = self.settings.container_size;
        if request.size == 0
            || request.size > limit
            || !(1..=MAX_BLOCKS_PER_REQUEST).contains(&request.count)
        {
            let (count, size) = (request.count, request.size);
            return Err(ScmError::BadSize {
                count,
                size,
                limit,
                max_count: MAX_BLOCKS_PER_REQUEST,
            });
        }
        let mut candidates = self.candidates(request).await?;
        let ids = self.local_ids(request.count).await?;
        let mut blocks = Vec::with_capacity(candidates.len());
        let now_ms = self.clock.wall_ms();
        let first_turn = self.turn.fetch_add(1, Ordering::Relaxed);
        for (turn, id) in (first_turn..).zip(ids) {
            let (pipeline, container) = loop {
                let pipeline = candidates[turn % candidates.len()].clone();
                let earlier = blocks.len() / candidates.len();
                let container = self
                    .container(&pipeline, turn / candidates.len(), earlier, request)
                    .await;
                let is_open = || {
                    self.store
                        .model()
                        .pipeline(pipeline.id)
                        .is_some_and(|it| it.is_open() && !it.is_striped())
                };
                if container.is_ok() || is_open() {
                    break (pipeline, container?);
                }
                // The pipeline is being replaced.
                candidates = self.candidates(request).await?;
            };
            self.last_used.lock().insert(container, now_ms);
            let id = BlockId {
                container,
                local: LocalId(id),
            };
            blocks.push(AllocatedBlock { id, pipeline });
        }
        Ok(blocks)
    }

    /// Returns at least one pipeline with a live quorum. Waits for one to open if enough datanodes are live.
    async fn candidates(
        self: &Arc<Self>,
        request: &BlockRequest,
    ) -> Result<Vec<Arc<Pipeline>>, ScmError> {
        if request.is_staged || request.replication.scheme().is_some() {
            let whole = self.whole_pipelines(request).await?;
            return Ok(self.schedule(whole));
        }
        let mut passes = self.work_queue.watch();
        let deadline = self.clock.monotonic() + PIPELINE_WAIT_TIMEOUT;
        loop {
            passes.borrow_and_update();
            self.log.require_leader()?;
            if let Some(sample) = self.sample(request) {
                return Ok(self.schedule(sample));
            }
            let allowed = choose::candidates(
                self.store.open_pipelines(request.policy()),
                &request.excluded,
                |id| self.cluster.is_silent(id),
                |it| self.has_room(it),
            );
            if !allowed.is_empty() {
                return Ok(self.schedule(allowed));
            }
            if request.class.is_ssd() {
                // The coordinator adds further pipelines of this class after the first. Without any, the OM moves the data later.
                if let Ok(first) = self.whole_pipelines(request).await {
                    return Ok(first);
                }
                let class = DiskClass::Disk;
                return Box::pin(self.candidates(&BlockRequest {
                    class,
                    ..request.clone()
                }))
                .await;
            }
            let left = deadline.saturating_sub(self.clock.monotonic());
            let usable = self.cluster.live_nodes().len();
            if usable < request.replication.nodes() || left.is_zero() {
                return Err(self.shortage(request.replication, usable));
            }
            tokio::select! {
                changed = passes.changed() => changed.map_err(|_| ScmError::ShuttingDown)?,
                () = self.clock.sleep(left) => {}
            }
        }
    }

    /// Returns the faultless ones among some open pipelines, unless the request should choose among all.
    fn sample(&self, request: &BlockRequest) -> Option<Vec<Arc<Pipeline>>> {
        let size = SAMPLED_PIPELINES.max(request.count as usize);
        let mut sample: Vec<_> = {
            let model = self.store.model();
            let open = Some(model.open_pipelines(request.policy())).filter(|it| it.len() > size)?;
            // The ids are random, and so are the members of neighbours.
            let (before, after) = open.split_at(self.rng.u64() as usize % open.len());
            let ids = after.iter().chain(before).take(size);
            ids.filter_map(|id| model.pipeline(*id).cloned()).collect()
        };
        sample.retain(|it| {
            request.excluded.allows(it)
                && it.is_whole(|id| self.cluster.is_silent(id))
                && self.has_room(it)
        });
        (sample.len() >= size / 4).then_some(sample)
    }

    /// Explains why `usable` datanodes give no pipeline.
    pub(super) fn shortage(&self, replication: Redundancy, usable: usize) -> ScmError {
        // A writer of stripes need not wait: it stages its data.
        if replication.scheme().is_none()
            && usable < replication.nodes()
            && usable + self.expected_nodes() >= replication.nodes()
        {
            let reason = "datanodes are still registering after its start".to_owned();
            return ScmError::SafeMode { reason };
        }
        let (needed, replication) = (replication.nodes(), replication.to_string());
        let known = self.store.model().datanodes().take(needed).count();
        if known.max(usable) < needed && self.nodes.uptime(self.clock.monotonic()) >= JOIN_PERIOD {
            return ScmError::TooFewDatanodes {
                replication,
                needed,
                known,
            };
        }
        let reason = format!("{usable} healthy datanodes, {needed} are needed");
        ScmError::NoPipeline {
            replication,
            reason,
        }
    }

    /// Returns the number of datanodes that this SCM has not heard from only because it has just started. Safe mode can end
    /// without them, and clients repeat only the requests that it refuses.
    fn expected_nodes(&self) -> usize {
        let now = self.clock.monotonic();
        if !self.invitations.expects_more(self.nodes.uptime(now), now) {
            return 0;
        }
        let nodes = self.cluster.node_views();
        let unregistered = nodes.iter().filter(|it| !it.registered);
        unregistered
            .filter(|it| it.health == Health::Healthy && it.state == OperationalState::InService)
            .count()
    }

    /// Whether all members have registered, and none is full.
    fn has_room(&self, pipeline: &Pipeline) -> bool {
        pipeline
            .members
            .iter()
            .all(|id| self.nodes.free(*id, None) > 0)
    }

    /// Returns the turns of `pipelines`. Each member divides its free bytes among its pipelines, and the least part counts.
    /// The disks of another class count only if no pipeline has room in its own.
    fn schedule(&self, pipelines: Vec<Arc<Pipeline>>) -> Vec<Arc<Pipeline>> {
        let model = self.store.model();
        let free = |pipeline: &Pipeline, spills: bool| {
            let part = |id: &DatanodeId| {
                let free = self.nodes.free(*id, (!spills).then_some(pipeline.class()));
                free.div_ceil(model.memberships(*id, pipeline.policy()).max(1))
            };
            pipeline.members.iter().map(part).min().unwrap_or(0)
        };
        let spills = pipelines.iter().all(|it| free(it, false) == 0);
        choose::by_free_space(pipelines, |it| free(it, spills))
    }

    async fn local_ids(self: &Arc<Self>, count: u64) -> Result<std::ops::Range<u64>, ScmError> {
        loop {
            if let Some(ids) = self.ids.take(count) {
                if self.ids.is_low() {
                    self.prefetch_ids();
                }
                return Ok(ids);
            }
            self.refill_ids().await?;
        }
    }

    /// Reserves local ids in the background, so that the next allocation does not wait for Raft.
    pub(crate) fn prefetch_ids(self: &Arc<Self>) {
        let allocator = self.clone();
        tokio::spawn(async move {
            if let Err(error) = allocator.refill_ids().await {
                tracing::debug!(%error, "cannot prefetch local ids");
            }
        });
    }

    /// Reserves another range of local ids if few are left. Ids are at least the time in microseconds: an SCM that was
    /// restored from a backup must not repeat them, because mounts cache data by block id.
    async fn refill_ids(&self) -> Result<(), ScmError> {
        let reserve = |count| {
            self.log.propose(Command::SequenceRange(SequenceRange {
                name: sequence::LOCAL_ID.to_owned(),
                count,
            }))
        };
        let floor = self.clock.wall_ns() / 1000;
        self.ids
            .refill(|count| reserve_from(floor, count, reserve))
            .await
    }

    /// Picks the container for the next block, and creates one if all are full. Creates another in the background while
    /// the pipeline has fewer than its target.
    ///
    /// The pipeline has `earlier` blocks of this request. They get different containers up to its share of the disks, so that
    /// the first stream on a new pipeline can use all of those.
    async fn container(
        self: &Arc<Self>,
        pipeline: &Pipeline,
        turn: usize,
        earlier: usize,
        request: &BlockRequest,
    ) -> Result<ContainerId, ScmError> {
        if pipeline.is_striped() {
            let only = self.store.striped_container(pipeline).map(|it| it.id);
            return only
                .ok_or_else(|| ScmError::Refused(format!("pipeline {} is closing", pipeline.id)));
        }
        let target_count = self.target_container_count(pipeline);
        let least = target_count
            .div_ceil(self.settings.containers_per_disk)
            .min(earlier + 1);
        let choose = || {
            let (count, found) = self.choose_container(pipeline.id, (turn, target_count), request);
            (count, found.filter(|_| count >= least))
        };
        let (count, found) = choose();
        if let Some(found) = found {
            if count < target_count {
                self.create_container_in_background(pipeline.id, &request.owner);
            }
            return Ok(found);
        }
        let creation_lock = self.creation_lock(pipeline.id);
        let _guard = creation_lock.lock().await;
        // The previous lock holder may have created a container.
        match choose().1 {
            Some(found) => Ok(found),
            None => self.create_container(pipeline.id, &request.owner).await,
        }
    }

    /// Returns the pipeline's share of the open containers on its members' disks, by Apache Ozone's rule.
    fn target_container_count(&self, pipeline: &Pipeline) -> usize {
        let disks = self.nodes.fewest_disks(&pipeline.members).max(1);
        let per_node = self.settings.containers_per_disk.saturating_mul(disks);
        per_node.div_ceil(self.settings.pipelines.three_per_node.max(1))
    }

    /// Returns the number of open containers of a pipeline, and the container for the next block.
    fn choose_container(
        &self,
        pipeline: PipelineId,
        (turn, target_count): (usize, usize),
        request: &BlockRequest,
    ) -> (usize, Option<ContainerId>) {
        let containers: Vec<Arc<Container>> = {
            let model = self.store.model();
            let open = model.open_containers(pipeline);
            open.filter_map(|id| model.container(id)).collect()
        };
        let open: Vec<ContainerId> = containers.iter().map(|c| c.id).collect();
        let (size, limit) = (request.size, self.settings.container_size);
        let used = |id| {
            let container = containers.iter().find(|container| container.id == id);
            container.map_or(0, |container| self.replicas.used_bytes(container))
        };
        let mut found = choose::container(&open, &request.excluded, size, limit, turn, used);
        let bound = target_count.saturating_mul(EXCLUSION_BOUND);
        if found.is_none() && open.len() >= bound {
            found = choose::container(&open, &ExcludeList::default(), size, limit, turn, used);
        }
        (open.len(), found)
    }

    fn create_container_in_background(self: &Arc<Self>, pipeline: PipelineId, owner: &str) {
        let creation_lock = self.creation_lock(pipeline);
        let Ok(guard) = creation_lock.try_lock_owned() else {
            return;
        };
        let (allocator, owner) = (self.clone(), owner.to_owned());
        tokio::spawn(async move {
            if let Err(error) = allocator.create_container(pipeline, &owner).await {
                tracing::debug!(%error, "cannot create an additional container");
            }
            drop(guard);
        });
    }

    /// Sweeps only when the entries have doubled, so that a new container does not pay for all open ones.
    pub(super) fn forget_use_of_closed_containers(&self) {
        let model = self.store.model();
        let mut last_used = self.last_used.lock();
        if last_used.len() < 2 * self.swept.load(Ordering::Relaxed) {
            return;
        }
        let is_open = |id| {
            model
                .container(id)
                .is_some_and(|it| it.state == LifeCycleState::Open)
        };
        last_used.retain(|id, _| is_open(*id));
        self.swept.store(last_used.len(), Ordering::Relaxed);
    }

    pub(crate) async fn create_container(
        &self,
        pipeline: PipelineId,
        owner: &str,
    ) -> Result<ContainerId, ScmError> {
        self.epochs.skip_container_ids().await?;
        self.forget_use_of_closed_containers();
        let found = self.store.model().pipeline(pipeline).cloned();
        let members = found.map(|pipeline| pipeline.members.clone());
        let add = Command::AddContainer(AddContainer {
            pipeline: uuid_bytes(pipeline),
            owner: owner.to_owned(),
            at_ms: self.clock.wall_ms(),
            members: members.into_iter().flatten().map(uuid_bytes).collect(),
        });
        self.log.propose(add).await.map(ContainerId)
    }
}
