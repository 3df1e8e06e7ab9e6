//! Runs copies concurrently. Each has a datanode fill one new block, and redirects the files to it.

use std::sync::Arc;
use std::time::Duration;

use ozone_blockio::Datanodes;
use ozone_common::supervisor;
use ozone_model::StoragePolicy;
use ozone_proto::hdds::block::Purpose;
use ozone_proto::namespace::{BlockLocation, BlockSource, ReleaseBlocksRequest, Urgency};
use ozone_proto::om::om_request::Body;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

use super::load::{self, Load};
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::compaction::plan::NewBlock;
use crate::workers::own_block;

/// The blocks among which a copy chooses. SCM keeps no record of a block, so the others cost only their ids.
const OFFERS: u32 = 16;
/// Pacing: the first and the longest wait for SCM to open further containers, or for the rate to allow a copy.
const MIN_WAIT: Duration = Duration::from_millis(50);
const MAX_WAIT: Duration = Duration::from_secs(1);
/// Deadline: the wait for the size of the cluster. Trims need no SCM.
const SIZE_TIMEOUT: Duration = Duration::from_secs(2);
/// The blocks that a copy tries, so that a closed container or a lost datanode does not fail its batch.
const ATTEMPTS: u32 = 3;

/// The order for one copy.
pub(super) struct Job {
    pub(super) block: NewBlock,
    pub(super) policy: StoragePolicy,
    /// Whether some of its bytes have another policy now.
    pub(super) converts: bool,
    /// The log index at which its pieces were read.
    pub(super) read_at: u64,
    pub(super) urgency: Urgency,
    pub(super) purpose: Purpose,
}

/// The blocks of SCM's last reply that no copy has taken. Copies that start without a wait between them share one reply.
#[derive(Default)]
pub(super) struct Offers {
    blocks: Vec<BlockLocation>,
    policy: Option<StoragePolicy>,
    /// The bytes for which each block has room.
    length: u64,
}

pub(super) struct Copier {
    runner: Arc<Runner>,
    datanodes: Arc<Datanodes>,
    /// Bytes written to each datanode in a second.
    rate: u64,
    /// The number of [`Slot`]s.
    running: watch::Sender<usize>,
    load: Mutex<Load>,
    target_released: Notify,
}

/// Counts a job against the limit of the cluster, through all its attempts.
struct Slot(Arc<Copier>);

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.running.send_modify(|count| *count -= 1);
    }
}

/// An empty block, which counts against the limit of its container.
struct Target {
    copier: Arc<Copier>,
    block: BlockLocation,
}

impl Drop for Target {
    fn drop(&mut self) {
        self.copier.load.lock().end(&self.block);
        self.copier.target_released.notify_waiters();
    }
}

impl Copier {
    pub(super) fn new(runner: Arc<Runner>, datanodes: Arc<Datanodes>, rate: u64) -> Arc<Self> {
        Arc::new(Self {
            runner,
            datanodes,
            rate,
            running: watch::Sender::new(0),
            load: Mutex::default(),
            target_released: Notify::new(),
        })
    }

    pub(super) fn is_space_short(&self) -> bool {
        let leader = &self.runner.leader;
        leader.space_pressure.is_high(leader.now())
    }

    /// Returns the number of copies that may run at once, which is 1 while SCM does not answer.
    pub(super) async fn limit(&self) -> usize {
        let blocks = &self.runner.leader.blocks;
        let Ok(Ok(space)) = tokio::time::timeout(SIZE_TIMEOUT, blocks.stat_fs()).await else {
            return 1;
        };
        load::copy_limit(
            blocks.cluster_size(),
            space.available,
            self.is_space_short(),
        )
    }

    /// Waits until the cluster has room for the job, and starts it. Fails if SCM allocates no block. Cancel safe.
    pub(super) async fn start(
        self: &Arc<Self>,
        job: Job,
        offers: &mut Offers,
    ) -> Result<AbortOnDropHandle<Result<()>>> {
        let mut limit = self.limit().await;
        while !self.take_slot(limit) {
            // Their containers may close during the wait.
            offers.blocks.clear();
            // The sender outlives the wait, so it cannot fail.
            let _ = self.running.subscribe().wait_for(|it| *it < limit).await;
            limit = self.limit().await;
        }
        let slot = Slot(self.clone());
        // On full disks, each failed attempt would take more of the reserve.
        let is_hopeful = limit > 1 && job.urgency != Urgency::Retry;
        if !is_hopeful {
            offers.blocks.clear();
        }
        let target = self.find_target(&job, offers).await?;
        let attempts = if is_hopeful { ATTEMPTS } else { 1 };
        let task = supervisor::spawn("compaction-copy", async move {
            let outcome = slot.0.run(&job, target, attempts).await;
            drop(slot);
            outcome
        });
        Ok(AbortOnDropHandle::new(task))
    }

    fn take_slot(&self, limit: usize) -> bool {
        self.running.send_if_modified(|count| {
            let has_room = *count < limit;
            *count += usize::from(has_room);
            has_room
        })
    }

    /// Removes the best block from `offers`, unless all are too busy.
    fn choose(self: &Arc<Self>, job: &Job, offers: &mut Offers) -> Option<Target> {
        let per_member = job
            .block
            .length
            .div_ceil(job.policy.redundancy.min_readable() as u64);
        let cost = Duration::from_secs_f64(per_member as f64 / self.rate as f64);
        let is_paced = job.urgency != Urgency::Requested && !self.is_space_short();
        let (cost, now) = (is_paced.then_some(cost), self.runner.leader.now());
        let mut load = self.load.lock();
        let block = load.begin(offers.blocks.clone(), cost, now)?;
        // A new reply could have better blocks than those in busy containers, which include the chosen one.
        offers.blocks.retain(|it| load.is_unused(it));
        Some(Target {
            copier: self.clone(),
            block,
        })
    }

    /// Takes one of `offers`, or asks SCM for blocks until one of them can take the job.
    async fn find_target(self: &Arc<Self>, job: &Job, offers: &mut Offers) -> Result<Target> {
        let (leader, length) = (&self.runner.leader, job.block.length);
        if offers.policy == Some(job.policy)
            && length <= offers.length
            && let Some(target) = self.choose(job, offers)
        {
            return Ok(target);
        }
        let mut wait = MIN_WAIT;
        loop {
            let released = self.target_released.notified();
            let is_idle = self.load.lock().expire(leader.now());
            let count = if is_idle { 1 } else { OFFERS };
            let excluded = self.datanodes.exclude_list().list();
            let allocate = |excluded| {
                leader.blocks.allocate_for(
                    job.purpose,
                    count,
                    (length, 0),
                    job.policy,
                    true,
                    excluded,
                )
            };
            // A full disk or an unreadable source excludes a running datanode, without which a small cluster has no stripe.
            let may_insist = excluded.is_some();
            let mut offered = allocate(excluded).await;
            if offered.is_err() && may_insist {
                if self.is_space_short() {
                    offered = allocate(None).await;
                } else if job.policy.redundancy.scheme().is_some() {
                    let first = allocate(None).await.unwrap_or_default().into_iter().next();
                    if let Some(block) = first
                        && self.datanodes.all_respond(&block).await
                    {
                        offered = Ok(vec![block]);
                    }
                }
            }
            let blocks = offered?;
            // A copy into the other class would be queued again at once.
            let mut pipelines = blocks.iter().flat_map(|it| &it.pipeline);
            if job.converts
                && pipelines.any(|it| StoragePolicy::of_pipeline(it).class != job.policy.class)
            {
                return Err(refuse::invalid(format!(
                    "SCM has no pipeline of the class {} yet",
                    job.policy.class
                )));
            }
            *offers = Offers {
                blocks,
                policy: Some(job.policy),
                length,
            };
            if let Some(target) = self.choose(job, offers) {
                return Ok(target);
            }
            tokio::select! {
                biased;
                () = released => {}
                () = leader.clock.sleep(wait) => wait = MAX_WAIT.min(wait * 2),
            }
        }
    }

    async fn run(self: &Arc<Self>, job: &Job, mut target: Target, mut attempts: u32) -> Result<()> {
        loop {
            let session = own_block::open_session(&self.runner, "compaction").await?;
            let filled = self.fill(session, job, target).await;
            own_block::close_session(&self.runner, session).await?;
            attempts -= 1;
            match filled {
                Err(OmError::Datanode(error)) if attempts > 0 => {
                    tracing::debug!(%error, "a copy has failed: trying another block");
                    target = self.find_target(job, &mut Offers::default()).await?;
                }
                outcome => return outcome,
            }
        }
    }

    async fn fill(&self, session: u64, job: &Job, target: Target) -> Result<()> {
        let (runner, leader) = (&*self.runner, &self.runner.leader);
        // Each attempt draws its own secrets, so that no nonce repeats.
        let (mut block, length) = (job.block.clone(), job.block.length);
        let reencryptions = block.draw_secrets(&*leader.rng);
        own_block::open(runner, session, job.policy, true, &target.block).await?;
        let copy = leader
            .blocks
            .copy(
                &self.datanodes,
                &target.block,
                &block.sources,
                reencryptions,
            )
            .await
            .inspect_err(|_| self.load.lock().record_failure(&target.block, leader.now()))?;
        drop(target);
        for command in block.commands(session, copy, job.read_at) {
            runner
                .propose_checked(Body::RewriteExtents(command))
                .await?;
        }
        let blocks = vec![BlockSource {
            offset: length,
            ..copy
        }];
        let release = ReleaseBlocksRequest { session, blocks };
        runner.propose_checked(Body::ReleaseBlocks(release)).await?;
        metrics::counter!(metric::OM_COMPACTION_REWRITTEN_BYTES).increment(length);
        Ok(())
    }
}
