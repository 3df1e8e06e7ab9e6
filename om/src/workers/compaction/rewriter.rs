//! Turns batches into copies, and settles each batch after its last copy.
//!
//! The worker waits only until all copies of a batch have started. A batch in flight thus has a running copy or is being
//! settled, so the limit of copies bounds the batches too. A slow copy delays only the settlement of its own batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_common::ids::BlockId;
use ozone_common::{metric, supervisor};
use ozone_model::{Redundancy, Scheme};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockLocation, BlockSource, Extent, SettleCompactionRequest, Urgency,
};
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::claims::{Claim, Claims, Subject};
use super::copier::{Copier, Job};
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

/// Returns the commands that end a batch, given the reason of its failure.
type Settlement = Box<dyn FnOnce(Option<String>) -> Vec<SettleCompactionRequest> + Send + Sync>;

/// Data that moves to new blocks.
pub(super) struct Batch {
    pub(super) pieces: Vec<Piece>,
    /// The log index at which the pieces were read, or [`DESPITE_SNAPSHOTS`] for a conversion.
    pub(super) read_at: u64,
    pub(super) urgency: Urgency,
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

    /// Starts the copies of a batch. Also awaits the settlement of a retry, and of any batch while the limit is one copy.
    pub(super) async fn rewrite(self: &Arc<Self>, mut batch: Batch) -> Result<()> {
        if batch.pieces.is_empty() {
            return self.finish(batch, Copies::default()).await;
        }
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
                    copy = self.copier.start(job) => copy?,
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
        for (redundancy, mut pieces) in self.by_redundancy(batch.pieces.clone()).await? {
            if let Some(scheme) = redundancy.scheme().filter(|_| completes_stripes) {
                pieces = self
                    .with_partial_stripes(pieces, scheme, &mut batch.claim)
                    .await?;
            }
            let needed = pieces.iter().filter_map(Piece::named_key).collect();
            let keys = plan::Keys {
                available: leader.available_keys(&needed).await,
                suite: leader.common_layout().suite(),
            };
            let blocks =
                leader.read(move |_| Ok(plan::lay_out(pieces, redundancy.scheme(), &keys)));
            for block in blocks.await? {
                let source = block.sources.first().and_then(extents::in_block);
                let turn = turns.entry(source.map(|(it, _)| it.container)).or_default();
                *turn += 1;
                let job = Job {
                    block,
                    redundancy,
                    read_at: batch.read_at,
                    urgency: batch.urgency,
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
        scheme: Scheme,
        claim: &mut Claim,
    ) -> Result<Vec<Piece>> {
        let stripe_of =
            |it: &Piece| Subject::PartialStripe(it.file.bucket, Redundancy::ErasureCoded(scheme));
        let stripes = Vec::from_iter(BTreeSet::from_iter(pieces.iter().map(stripe_of)));
        let bytes: u64 = pieces.iter().map(|it| it.length).sum();
        if bytes < MANY_STRIPES * scheme.stripe_bytes() * stripes.len() as u64 {
            self.claims.wait_until(|it| !it.has_any(&stripes)).await;
        }
        let is_taken = self.claims.current().has_any(&stripes);
        claim.add(stripes);
        if is_taken {
            return Ok(pieces);
        }
        let leader = &self.runner.leader;
        let pieces = leader
            .read(move |store| unconverted::with_partial_stripes(&store.view(), pieces, scheme))
            .await?;
        claim.add(BTreeSet::from_iter(
            pieces.iter().map(|it| Subject::PartOf(it.block)),
        ));
        Ok(pieces)
    }

    /// Groups the pieces by the redundancy of their copies. Unless they await conversion, it is that of their containers.
    async fn by_redundancy(&self, pieces: Vec<Piece>) -> Result<BTreeMap<Redundancy, Vec<Piece>>> {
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
                .entry(Redundancy::of_pipeline(&pipeline))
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
