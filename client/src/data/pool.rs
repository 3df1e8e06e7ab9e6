//! Preallocated blocks, so that a small file needs no allocation call of its own.
//!
//! One pool serves all writers of a session with the same bucket and replication. The batch size doubles up to a limit,
//! and the next allocation starts before the pool is empty. With erasure coding, a second pool holds the striped blocks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ozone_blockio::{ExcludeList, LocatedBlock};
use ozone_model::{Redundancy, Scheme};
use ozone_proto::namespace::{AllocateBlocksRequest, BlockLocation, BlockSource, DirRef};
use ozone_telemetry::request::carry;
use parking_lot::Mutex;
use tokio::task::JoinError;
use tokio::time::Instant;

use super::DataEnv;
use crate::namespace::Namespace;
use crate::timesheet::Waiting;
use crate::{ClientError, Result};

/// Blocks in the first and in the largest allocation.
const BATCH_SIZE: (u32, u32) = (4, 16);
/// The blocks among which a wide stream chooses.
const SPARES: u32 = 48;
/// Pacing: the time between allocations of spares, unless a stream has taken one.
const RESTOCK_INTERVAL: Duration = Duration::from_secs(10);
/// Older unused blocks are released, because their pipeline may have closed.
const MAX_AGE: Duration = Duration::from_secs(600);
/// Time for which degraded pipelines are accepted after the OM has offered no healthy one.
const DEGRADED_PERIOD: Duration = Duration::from_secs(5);
/// Maximum blocks per `ReleaseBlocks` call.
const RELEASE_BATCH: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct PoolKey {
    bucket: DirRef,
    replication: Option<Redundancy>,
    is_striped: bool,
}

impl PoolKey {
    /// `dir` may be any directory in the bucket.
    pub(crate) fn new(dir: DirRef, replication: Option<Redundancy>) -> Self {
        let parent_id = dir.bucket_id;
        let bucket = DirRef { parent_id, ..dir };
        Self {
            bucket,
            replication,
            is_striped: false,
        }
    }

    pub(super) fn striped(self) -> Self {
        Self {
            is_striped: true,
            ..self
        }
    }
}

#[derive(Debug)]
pub(crate) struct BlockPool {
    key: PoolKey,
    session: u64,
    namespace: Namespace,
    env: Arc<DataEnv>,
    ready: Mutex<VecDeque<(Instant, Arc<LocatedBlock>)>>,
    done: Mutex<Vec<BlockSource>>,
    /// The latest allocation of spares, if none has been taken since.
    restocked: Mutex<Option<Instant>>,
    /// Until this time, every pipeline is assumed to have an excluded member.
    degraded_until: Mutex<Option<Instant>>,
    /// A block of the latest allocation, which tells the redundancy.
    latest: Mutex<Option<Arc<LocatedBlock>>>,
    /// Size of the next allocation. The lock is held during an allocation.
    batch: Arc<tokio::sync::Mutex<u32>>,
}

/// A new block that returns to its pool if no caller waits for it any more.
struct Unclaimed(Option<Arc<BlockPool>>, Arc<LocatedBlock>);

impl Drop for Unclaimed {
    fn drop(&mut self) {
        if let Some(pool) = &self.0 {
            pool.put_back(self.1.clone());
        }
    }
}

impl BlockPool {
    pub(crate) fn new(
        key: PoolKey,
        session: u64,
        namespace: Namespace,
        env: Arc<DataEnv>,
    ) -> Arc<Self> {
        Arc::new(Self {
            key,
            session,
            namespace,
            env,
            ready: Mutex::default(),
            done: Mutex::default(),
            restocked: Mutex::default(),
            latest: Mutex::default(),
            degraded_until: Mutex::default(),
            batch: Arc::new(BATCH_SIZE.0.into()),
        })
    }

    pub(crate) fn key(&self) -> &PoolKey {
        &self.key
    }

    /// Returns a block to write to. Its pipeline may be excluded if the OM has no other. Cancel safe.
    pub(super) async fn take(self: &Arc<Self>) -> Result<Arc<LocatedBlock>> {
        if let Some(location) = self.pop() {
            self.refill_in_background();
            return Ok(location);
        }
        let _waiting = Waiting::for_om();
        let (pool, mut batch) = (self.clone(), self.batch.clone().lock_owned().await);
        if let Some(location) = self.pop() {
            return Ok(location);
        }
        // In its own task, because a cancelled allocation would forget its blocks.
        let allocation = tokio::spawn(carry(async move {
            let mut locations = pool.allocate(&mut batch).await?;
            let healthy = locations
                .iter()
                .position(|location| !pool.exclude_list().has(location));
            let first = locations.remove(healthy.unwrap_or(0));
            pool.keep(locations);
            Ok::<_, ClientError>(Unclaimed(Some(pool), first))
        }));
        let ended = |error: JoinError| ClientError::protocol("the client", error.to_string());
        let mut first = allocation.await.map_err(ended)??;
        first.0 = None;
        Ok(first.1.clone())
    }

    /// Returns a block that the exclude list does not affect, if one is available. Cancel safe.
    pub(super) async fn take_healthy(self: &Arc<Self>) -> Option<Arc<LocatedBlock>> {
        if self.accepts_degraded() {
            return None;
        }
        let Ok(location) = self.take().await else {
            *self.degraded_until.lock() = Some(Instant::now() + DEGRADED_PERIOD);
            return None;
        };
        if !self.exclude_list().has(&location) {
            return Some(location);
        }
        self.put_back(location);
        None
    }

    pub(super) fn spares(&self) -> Vec<Arc<LocatedBlock>> {
        let ready = self.ready.lock();
        let usable = ready
            .iter()
            .filter(|(since, it)| since.elapsed() < MAX_AGE && self.is_usable(it));
        usable.map(|(_, it)| it.clone()).collect()
    }

    pub(super) fn take_spare(&self, block: &Arc<LocatedBlock>) -> bool {
        *self.restocked.lock() = None;
        let mut ready = self.ready.lock();
        let index = ready.iter().position(|(_, it)| Arc::ptr_eq(it, block));
        index.and_then(|index| ready.remove(index)).is_some()
    }

    /// Replaces the preallocated blocks in the background, by blocks in as many containers as SCM offers.
    pub(super) fn restock(self: &Arc<Self>) {
        let mut restocked = self.restocked.lock();
        if restocked.is_some_and(|at| at.elapsed() < RESTOCK_INTERVAL) {
            return;
        }
        let Ok(allocating) = self.batch.clone().try_lock_owned() else {
            return;
        };
        *restocked = Some(Instant::now());
        let (pool, mut count) = (self.clone(), SPARES);
        tokio::spawn(carry(async move {
            match pool.allocate(&mut count).await {
                Ok(locations) => {
                    pool.discard();
                    pool.keep(locations);
                }
                Err(error) => tracing::debug!(%error, "block preallocation failed"),
            }
            drop(allocating);
        }));
    }

    /// Returns the scheme for which the blocks are staged, if any.
    pub(super) async fn scheme(self: &Arc<Self>) -> Result<Option<Scheme>> {
        if self.latest.lock().is_none() {
            self.put_back(self.take().await?);
        }
        Ok(self.latest.lock().as_ref().and_then(|it| it.staged_for()))
    }

    pub(super) async fn throttle(&self, bytes: usize) {
        self.env
            .throttle
            .admit(&self.namespace, self.key.bucket, bytes)
            .await;
    }

    /// Whether garbage collection is about to free space, also in the blocks that this pool has finished.
    pub(super) async fn expects_space(self: &Arc<Self>) -> Result<bool> {
        let pool = self.clone();
        // In its own task, because a cancelled release would forget its blocks.
        let _ = tokio::spawn(carry(async move { pool.release().await })).await;
        self.env
            .throttle
            .expects_space(&self.namespace, self.key.bucket)
            .await
    }

    fn exclude_list(&self) -> &ExcludeList {
        self.env.datanodes.exclude_list()
    }

    fn accepts_degraded(&self) -> bool {
        self.degraded_until
            .lock()
            .is_some_and(|until| Instant::now() < until)
    }

    /// Whether to write to the block. A degraded pipeline is acceptable when no healthy one exists.
    fn is_usable(&self, location: &LocatedBlock) -> bool {
        if self.exclude_list().is_outdated(location) {
            return false;
        }
        !self.exclude_list().has(location)
            || (self.accepts_degraded() && !self.exclude_list().has_pipeline(location))
    }

    /// Returns an unused block to the pool.
    pub(super) fn put_back(&self, location: Arc<LocatedBlock>) {
        self.ready.lock().push_front((Instant::now(), location));
    }

    /// Releases all preallocated blocks, so that the next one comes from a container that is open now.
    pub(super) fn discard(&self) {
        let ready = std::mem::take(&mut *self.ready.lock());
        self.finished(ready.iter().map(|(_, block)| block.source()).collect());
    }

    /// Queues blocks that receive no more writes. The session releases them with its next keepalive.
    pub(super) fn finished(&self, mut blocks: Vec<BlockSource>) {
        self.done.lock().append(&mut blocks);
    }

    /// Releases the finished blocks at the OM.
    pub(crate) async fn release(&self) {
        loop {
            let blocks = self.take_finished();
            if blocks.is_empty() {
                return;
            }
            let released = self.namespace.release_blocks(self.session, blocks.clone());
            if let Err(error) = released.await {
                tracing::debug!(%error, "cannot release blocks: will retry");
                return self.finished(blocks);
            }
        }
    }

    fn take_finished(&self) -> Vec<BlockSource> {
        let mut done = self.done.lock();
        let rest = done.len().saturating_sub(RELEASE_BATCH);
        done.split_off(rest)
    }

    fn pop(&self) -> Option<Arc<LocatedBlock>> {
        let mut bad = Vec::new();
        let mut found = None;
        let mut ready = self.ready.lock();
        while let Some((since, location)) = ready.pop_front() {
            if since.elapsed() < MAX_AGE && self.is_usable(&location) {
                found = Some(location);
                break;
            }
            bad.push(location.source());
        }
        drop(ready);
        if !bad.is_empty() {
            self.finished(bad);
        }
        found
    }

    fn keep(&self, locations: Vec<Arc<LocatedBlock>>) {
        let now = Instant::now();
        self.ready
            .lock()
            .extend(locations.into_iter().map(|location| (now, location)));
    }

    /// Starts an allocation in the background when few blocks are left.
    fn refill_in_background(self: &Arc<Self>) {
        if self.ready.lock().len() >= 2 {
            return;
        }
        let pool = self.clone();
        tokio::spawn(carry(async move {
            let Ok(mut batch) = pool.batch.try_lock() else {
                return;
            };
            match pool.allocate(&mut batch).await {
                Ok(locations) => pool.keep(locations),
                Err(error) => tracing::debug!(%error, "block preallocation failed"),
            }
        }));
    }

    async fn allocate(&self, batch: &mut u32) -> Result<Vec<Arc<LocatedBlock>>> {
        let mut request = AllocateBlocksRequest {
            bucket: Some(self.key.bucket),
            session: self.session,
            count: *batch,
            size: self.env.config.block_size,
            max_size: self.env.config.blocks.max_block_size,
            exclude: self.exclude_list().list(),
            replication: self.key.replication.map(Into::into),
            allocated: Vec::new(),
            striped: self.key.is_striped,
        };
        let mut response = self.namespace.allocate_blocks(request.clone()).await;
        if self.key.is_striped
            && let Err(error) = &response
        {
            tracing::info!(%error, "no striped block is available: staging the data");
            *self.degraded_until.lock() = Some(Instant::now() + DEGRADED_PERIOD);
        } else if matches!(response, Err(ClientError::Om { .. }))
            && request.exclude.take().is_some()
        {
            response = self.namespace.allocate_blocks(request).await;
        }
        let locations = response?.iter().map(locate).collect::<Result<Vec<_>>>()?;
        for location in &locations {
            self.exclude_list().update_addresses(location);
        }
        *self.latest.lock() = locations.first().cloned();
        let healthy = locations
            .iter()
            .any(|location| !self.exclude_list().has(location));
        *self.degraded_until.lock() = (!healthy).then(|| Instant::now() + DEGRADED_PERIOD);
        *batch = (*batch * 2).min(BATCH_SIZE.1);
        Ok(locations)
    }
}

fn locate(location: &BlockLocation) -> Result<Arc<LocatedBlock>> {
    Ok(Arc::new(LocatedBlock::new(location)?))
}
