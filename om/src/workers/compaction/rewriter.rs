//! Turns batches into copies, and settles each batch after its last copy.
//!
//! The worker waits only until all copies of a batch have started, and at most for [`PATIENCE`]. Suppose that a copy of
//! batch A hangs, and batch B needs A's partial stripe. B then waits in its own task and holds its queue, while the worker
//! serves the other queues. Each batch in flight holds a queue, has a running copy or is being settled, which bounds them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use ozone_common::ids::BlockId;
use ozone_common::supervisor;
use ozone_model::{DiskClass, Redundancy, Scheme, StoragePolicy};
use ozone_proto::hdds::block::Purpose;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockLocation, BlockSource, Extent, SettleCompactionRequest, Urgency,
};
use ozone_proto::om::om_request::Body;
use ozone_telemetry::metric;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::claims::{Claim, Claims, Kind, Subject};
use super::copier::{Copier, Job, Offers};
use super::unconverted;
use crate::error::{OmError, Result};
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::compaction::plan::{self, Piece};
use crate::state::content::conversion::DESPITE_SNAPSHOTS;
use crate::state::content::extents;

/// A batch with this many stripes for each bucket may leave a partial stripe of its own.
const MANY_STRIPES: u64 = 32;
/// Maximum number of entries in a batch of retries.
const MAX_RETRY_ENTRIES: usize = 256;
/// Pacing: the worker waits this long for one queue before it serves the others.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pacing: the interval at which a pause checks for a shortage of space.
const SHORTAGE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the commands that end a batch, given the reason of its failure.
type Settlement = Box<dyn FnOnce(Option<String>) -> Vec<SettleCompactionRequest> + Send + Sync>;

/// Data that moves to new blocks.
pub(super) struct Batch {
    pub(super) pieces: Vec<Piece>,
    /// The log index at which the pieces were read, or [`DESPITE_SNAPSHOTS`] for a conversion.
    pub(super) read_at: u64,
    pub(super) urgency: Urgency,
    pub(super) purpose: Purpose,
    pub(super) claim: Claim,
    pub(super) settlement: Settlement,
}

/// The copies of one batch. Dropping them cancels them.
#[derive(Default)]
struct Copies {
    running: FuturesUnordered<AbortOnDropHandle<Result<()>>>,
    failure: Option<OmError>,
    /// Some copies were left out, so the batch stays queued.
    is_interrupted: bool,
}

impl Copies {
    /// Waits until all copies have ended, or one has failed. Cancel safe.
    async fn try_join(&mut self) -> Result<()> {
        while let Some(ended) = self.running.next().await {
            ended.map_err(|error| OmError::Storage(error.to_string()))??;
        }
        Ok(())
    }

    /// Waits for all copies, even after a failure: a cancelled one would leave its session open.
    async fn join(&mut self) {
        while let Err(error) = self.try_join().await {
            self.failure.get_or_insert(error);
        }
    }
}

pub(super) struct Rewriter {
    runner: Arc<Runner>,
    copier: Arc<Copier>,
    claims: Arc<Claims>,
    stop: CancellationToken,
    needs_pause: AtomicBool,
    retry_entries: AtomicUsize,
}

impl Rewriter {
    /// `stop` cancels all batches in flight. The next leader expires their sessions.
    pub(super) fn new(
        runner: Arc<Runner>,
        copier: Arc<Copier>,
        claims: Arc<Claims>,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            runner,
            copier,
            claims,
            stop,
            needs_pause: AtomicBool::new(false),
            retry_entries: AtomicUsize::new(1),
        })
    }

    /// Returns whether background work has failed since the last call.
    pub(super) fn take_failure(&self) -> bool {
        self.needs_pause.swap(false, Ordering::Relaxed)
    }

    /// Returns the number of entries for the next batch of retries. It is 1 after a failure, so that an unreadable block
    /// does not fail the others again, and doubles with each success.
    pub(super) fn retry_entries(&self) -> usize {
        self.retry_entries.load(Ordering::Relaxed)
    }

    /// Makes the next batch of retries take one entry.
    pub(super) fn isolate_retries(&self) {
        self.retry_entries.store(1, Ordering::Relaxed);
    }

    /// Leaves time to foreground work, unless a writer waits for space.
    pub(super) async fn pause(&self, duration: Duration) {
        let pause = self.runner.leader.clock.sleep(duration);
        let shortage = async {
            while !self.copier.is_space_short() {
                self.runner.leader.clock.sleep(SHORTAGE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = shortage => {}
            () = pause => {}
        }
    }

    /// Holds the queues of requests until their batches have ended, and then for the time since `began` again.
    pub(super) async fn pause_requests(self: &Arc<Self>, began: Duration) -> Result<()> {
        let queues = [Kind::Files, Kind::Blocks, Kind::Conversion]
            .map(|kind| Subject::Queue(kind, Urgency::Requested));
        let rewriter = self.clone();
        let pause = async move {
            rewriter
                .claims
                .wait_until(|it| !it.has(Subject::Request))
                .await;
            let elapsed = rewriter.runner.leader.now().saturating_sub(began);
            rewriter.pause(elapsed).await;
            Ok(())
        };
        self.hold(self.claims.claim(queues), Box::pin(pause)).await
    }

    /// Holds a queue of files until none of `blocks` moves as a whole, and keeps further batches off them.
    /// A file under random writes always has a block in flight, so merely skipping the file would starve it.
    pub(super) async fn await_blocks(
        &self,
        urgency: Urgency,
        blocks: BTreeSet<BlockId>,
    ) -> Result<()> {
        let mut claim = self.claims.claim([Subject::Queue(Kind::Files, urgency)]);
        claim.add(blocks.iter().copied().map(Subject::PartOf));
        let moving = Vec::from_iter(blocks.into_iter().map(Subject::Block));
        let claims = self.claims.clone();
        let ended = async move {
            claims.wait_until(|it| !it.has_any(&moving)).await;
            Ok(())
        };
        self.hold(claim, Box::pin(ended)).await
    }

    /// Runs `work` in a task that keeps `claim`. Waits for it up to [`PATIENCE`], and beyond that while the limit is one copy.
    async fn hold(&self, claim: Claim, work: BoxFuture<'static, Result<()>>) -> Result<()> {
        let stop = self.stop.clone();
        let (sender, mut ended) = oneshot::channel::<Result<()>>();
        supervisor::spawn("compaction-queue", async move {
            let outcome = stop.run_until_cancelled(work).await.unwrap_or(Ok(()));
            drop(claim);
            if let Err(Err(error)) = sender.send(outcome) {
                tracing::warn!(%error, "cannot record the end of a rewrite: will retry");
            }
        });
        loop {
            tokio::select! {
                biased;
                outcome = &mut ended => return outcome.unwrap_or(Ok(())),
                () = self.runner.leader.clock.sleep(PATIENCE) => {}
            }
            if self.copier.limit().await > 1 {
                return Ok(());
            }
        }
    }

    /// Starts a batch, and holds its queue meanwhile.
    pub(super) async fn rewrite(self: &Arc<Self>, kind: Kind, mut batch: Batch) -> Result<()> {
        if batch.pieces.is_empty() {
            return self.finish(batch, Copies::default()).await;
        }
        if batch.urgency == Urgency::Requested {
            batch.claim.add([Subject::Request]);
        }
        let queue = self.claims.claim([Subject::Queue(kind, batch.urgency)]);
        self.hold(queue, Box::pin(self.clone().run(batch))).await
    }

    /// Starts the copies of a batch. Also awaits the settlement of a retry, and of any batch while the limit is one copy.
    async fn run(self: Arc<Self>, mut batch: Batch) -> Result<()> {
        let mut copies = self.start(&mut batch, true).await;
        if batch.urgency == Urgency::Retry {
            copies.join().await;
            let entries = MAX_RETRY_ENTRIES.min(self.retry_entries() * 2);
            self.retry_entries.store(entries, Ordering::Relaxed);
            if copies.failure.is_some() && batch.pieces.iter().any(|it| it.wanted.is_some()) {
                // An unreadable partial stripe must not end all conversion in its bucket.
                copies = self.start(&mut batch, false).await;
            }
        }
        if batch.urgency == Urgency::Retry
            || copies.running.is_empty()
            || self.copier.limit().await == 1
        {
            return self.finish(batch, copies).await;
        }
        batch.pieces = Vec::new();
        let rewriter = self.clone();
        supervisor::spawn("compaction-batch", async move {
            let finishing = rewriter.finish(batch, copies);
            if let Some(Err(error)) = rewriter.stop.run_until_cancelled(finishing).await {
                tracing::warn!(%error, "cannot record the end of a rewrite: will retry");
                rewriter.needs_pause.store(true, Ordering::Relaxed);
            }
        });
        Ok(())
    }

    /// Settles a batch as failed, without any copy.
    pub(super) async fn refuse(&self, batch: Batch, reason: OmError) -> Result<()> {
        let copies = Copies {
            failure: Some(reason),
            ..Copies::default()
        };
        self.finish(batch, copies).await
    }

    async fn finish(&self, batch: Batch, mut copies: Copies) -> Result<()> {
        copies.join().await;
        if let Some(error) = &copies.failure {
            metrics::counter!(metric::OM_COMPACTION_FAILURES).increment(1);
            tracing::warn!(%error, "cannot copy live data to a new block: will retry");
            self.isolate_retries();
            let is_background = batch.urgency != Urgency::Requested;
            self.needs_pause.fetch_or(is_background, Ordering::Relaxed);
        } else if copies.is_interrupted {
            return Ok(());
        }
        for request in (batch.settlement)(copies.failure.map(|error| error.to_string())) {
            self.settle(request).await?;
        }
        drop(batch.claim);
        Ok(())
    }

    /// Starts the copies of a batch, up to the first failure.
    async fn start(&self, batch: &mut Batch, completes_stripes: bool) -> Copies {
        let mut copies = Copies::default();
        let gives_way = batch.read_at == DESPITE_SNAPSHOTS && !self.copier.is_space_short();
        let starting = async {
            let mut offers = Offers::default();
            for (at, job) in self
                .plan(batch, completes_stripes)
                .await?
                .into_iter()
                .enumerate()
            {
                // A long conversion takes space, and would delay the rewrites that free some.
                if gives_way && self.copier.is_space_short() {
                    copies.is_interrupted = true;
                    break;
                }
                let copy = tokio::select! {
                    biased;
                    Err(error) = copies.try_join() => return Err(error),
                    copy = self.copier.start(job, &mut offers) => copy?,
                };
                copies.running.push(copy);
                // Concurrent copies may have failed only because they shared the last free space.
                if at == 0 && batch.urgency == Urgency::Retry {
                    copies.try_join().await?;
                }
            }
            Ok(())
        };
        let started: Result<()> = starting.await;
        copies.failure = started.err();
        copies
    }

    /// Lays out a batch. Its source containers take turns, so that concurrent copies read different disks.
    async fn plan(&self, batch: &mut Batch, completes_stripes: bool) -> Result<Vec<Job>> {
        let leader = &self.runner.leader;
        let (mut jobs, mut turns) = (Vec::new(), BTreeMap::<_, usize>::new());
        for (policy, mut pieces) in self.by_policy(batch.pieces.clone()).await? {
            let redundancy = policy.redundancy;
            if let Some(scheme) = redundancy.scheme().filter(|_| completes_stripes) {
                pieces = self
                    .with_partial_stripes(pieces, (scheme, policy.class), &mut batch.claim)
                    .await?;
            }
            let converts = pieces.iter().any(|it| it.wanted.is_some());
            let needed = pieces.iter().filter_map(Piece::named_key).collect();
            let keys = plan::Keys {
                available: leader.available_keys(&needed).await,
            };
            let blocks =
                leader.read(move |_| Ok(plan::lay_out(pieces, redundancy.scheme(), &keys)));
            for block in blocks.await? {
                let source = block.sources.first().and_then(extents::in_block);
                let turn = turns.entry(source.map(|(it, _)| it.container)).or_default();
                *turn += 1;
                let job = Job {
                    block,
                    policy,
                    converts,
                    read_at: batch.read_at,
                    urgency: batch.urgency,
                    purpose: batch.purpose,
                };
                jobs.push((*turn, job));
            }
        }
        jobs.sort_by_key(|(turn, _)| *turn);
        Ok(jobs.into_iter().map(|(_, job)| job).collect())
    }

    /// Adds the partial stripes of the buckets, unless another batch is replacing them.
    ///
    /// A bucket remembers one partial stripe. If batches A and B run together, each leaves one, and the earlier is never
    /// completed. A small B therefore waits for A. A large B does not, because the loss is a small share of its bytes.
    async fn with_partial_stripes(
        &self,
        pieces: Vec<Piece>,
        (scheme, class): (Scheme, DiskClass),
        claim: &mut Claim,
    ) -> Result<Vec<Piece>> {
        let policy = Redundancy::ErasureCoded(scheme).on(class);
        let stripe_of = |it: &Piece| Subject::PartialStripe(it.file.bucket, policy.redundancy);
        let stripes = Vec::from_iter(BTreeSet::from_iter(pieces.iter().map(stripe_of)));
        let bytes = plan::live_bytes(&pieces);
        let is_large = bytes >= MANY_STRIPES * scheme.stripe_bytes() * stripes.len() as u64;
        // Batches claim their schemes in the same order, so they cannot wait for each other.
        while !claim.try_add(&stripes) {
            if is_large {
                claim.add(stripes);
                return Ok(pieces);
            }
            self.claims.wait_until(|it| !it.has_any(&stripes)).await;
        }
        let leader = &self.runner.leader;
        let state = leader.state.clone();
        let pieces = leader
            .read(move |store| {
                unconverted::with_partial_stripes(&store.view(), &state.checkpoints, pieces, policy)
            })
            .await?;
        claim.add(BTreeSet::from_iter(
            pieces.iter().map(|it| Subject::PartOf(it.block)),
        ));
        Ok(pieces)
    }

    /// Groups the pieces by the policy of their copies. Unless they await conversion, it is that of their containers.
    async fn by_policy(&self, pieces: Vec<Piece>) -> Result<BTreeMap<StoragePolicy, Vec<Piece>>> {
        let mut containers: BTreeMap<_, Vec<Piece>> = BTreeMap::new();
        let mut groups: BTreeMap<_, Vec<Piece>> = BTreeMap::new();
        for piece in pieces {
            match piece.wanted {
                Some(wanted) => groups.entry(wanted).or_default().push(piece),
                None => containers
                    .entry(piece.block.container)
                    .or_default()
                    .push(piece),
            }
        }
        for (container, pieces) in containers {
            let pipeline = self.locate(pieces[0].block).await?.pipeline;
            let pipeline = pipeline
                .ok_or_else(|| OmError::Scm(format!("container {container} has no replica")))?;
            groups
                .entry(StoragePolicy::of_pipeline(&pipeline))
                .or_default()
                .extend(pieces);
        }
        Ok(groups)
    }

    pub(super) async fn settle(&self, request: SettleCompactionRequest) -> Result<()> {
        if request == SettleCompactionRequest::default() {
            return Ok(());
        }
        self.runner
            .propose_checked(Body::SettleCompaction(request))
            .await
            .map(drop)
    }

    pub(super) async fn locate(&self, block: BlockId) -> Result<BlockLocation> {
        let source = BlockSource {
            container: block.container.0,
            local: block.local.0,
            ..Default::default()
        };
        let extents = [Extent {
            source: Some(Source::Block(source)),
            ..Default::default()
        }];
        Ok(self
            .runner
            .leader
            .blocks
            .locate(&extents, false, None)
            .await?
            .pop()
            .unwrap_or_default())
    }
}
