//! Fetches missing committed data from other replicas. Data is missing after a write bypassed this datanode, after a
//! power cut lost unsynced writes, or when the scanner finds damage.
//!
//! The worker asks the members of the container's pipeline. If that fails, SCM names the current holders
//! ([`Repairer::reconcile`]).
//! A unit has no other replica, and is left to [`super::reconstruction`].

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::ranges::from_sorted_bounds;
use ozone_proto::scm::ListCommitsRequest;
use ozone_telemetry::metric;
use tokio_util::sync::CancellationToken;

use crate::chunk::Chunk;
use crate::container::{Container, State, on_container};
use crate::error::{OpError, OpResult};
use crate::peer::Peers;
use crate::pipeline::Pipelines;
use crate::replication::RepairBandwidth;
use crate::storage::Storage;
use crate::volume::Lane;

/// Shortest and longest delay before failed repairs are retried.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));

/// Completes replicas in place: as a worker, and for SCM.
#[derive(Clone)]
pub(crate) struct Repairer {
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    peers: Arc<Peers>,
    bandwidth: Arc<RepairBandwidth>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Worker for Repairer {
    fn name(&self) -> String {
        Self::NAME.to_owned()
    }

    async fn work(&mut self, shutdown: &CancellationToken) -> Result<Next, WorkError> {
        // The worker starts before the registration with SCM, and peers refuse a fetch without a token.
        let keys = self.peers.wait_for_keys();
        if shutdown.run_until_cancelled(keys).await.is_none() {
            return Ok(Next::Done);
        }
        let (mut is_pending, mut wasted) = (false, Duration::ZERO);
        for container in self.storage.containers().list() {
            let usable =
                container.state() != State::Deleted && container.volume().failure().is_none();
            if !usable || container.unit().is_some() || container.incomplete_blocks().is_empty() {
                continue;
            }
            let started = self.clock.monotonic();
            let repaired = async {
                let members = self.pipelines.members(&container.pipeline_id())?;
                let others = members
                    .into_iter()
                    .filter(|it| it.uuid != self.storage.datanode());
                self.repair(&container, others.map(|it| it.address).collect())
                    .await
            };
            let repaired = tokio::select! {
                biased;
                () = shutdown.cancelled() => return Ok(Next::Done),
                repaired = repaired => repaired,
            };
            if let Err(error) = repaired {
                tracing::info!(container = container.id(), %error, "block repair failed, will retry");
                wasted += self.clock.monotonic().saturating_sub(started);
            }
            if !container.incomplete_blocks().is_empty() {
                is_pending = true;
            }
        }
        // Attempts that fail, and read whole blocks to do so, get a tenth of the time.
        let delay = (wasted * 10).clamp(RETRY_DELAY.0, RETRY_DELAY.1);
        Ok(if is_pending {
            Next::After(delay)
        } else {
            Next::WhenWoken
        })
    }
}

impl Repairer {
    /// Name of the worker.
    pub(crate) const NAME: &str = "repair";

    pub(crate) fn new(
        storage: Arc<Storage>,
        pipelines: Arc<Pipelines>,
        peers: Arc<Peers>,
        bandwidth: Arc<RepairBandwidth>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            storage,
            pipelines,
            peers,
            bandwidth,
            clock,
        }
    }

    /// Completes a closed replica: takes the commits that it lacks from the first of `peers`, and data from any of them.
    pub(crate) async fn reconcile(&self, id: i64, peers: Vec<String>) -> OpResult<()> {
        let container = self.storage.containers().get_part(id, 0)?;
        let newest = peers
            .first()
            .ok_or_else(|| OpError::malformed("no peers"))?;
        let merged = self.merge_commits(&container, newest).await;
        let repaired = self.repair(&container, peers).await;
        self.storage.containers().mark_changed(id);
        merged.and(repaired)
    }

    async fn merge_commits(&self, container: &Arc<Container>, peer: &str) -> OpResult<()> {
        let after_bcsid = container.counters().bcsid;
        let (mut next, mut reached) = (Some(0), u64::MAX);
        while let Some(start) = next {
            let request = ListCommitsRequest {
                container_id: container.id(),
                after_bcsid,
                start,
                unit: 0,
            };
            let page = self.peers.list_commits(peer, request).await?;
            // The peer's replica may have been replaced between two pages.
            (next, reached) = (page.next, reached.min(page.bcsid));
            let merge = move |c: &Container| {
                page.blocks
                    .iter()
                    .try_for_each(|block| c.merge_block(block))
            };
            on_container(container, Lane::Write, merge).await?;
        }
        on_container(container, Lane::Sync, move |c| c.finish_merge(reached)).await
    }

    /// Tries each incomplete block once, and returns the first error.
    async fn repair(&self, container: &Arc<Container>, mut peers: Vec<String>) -> OpResult<()> {
        let mut done = Ok(());
        for (local, _) in container.incomplete_blocks() {
            let repaired = self.repair_block(container, local, &mut peers).await;
            on_container(container, Lane::Read, move |c| {
                c.finish_block(local);
                Ok(())
            })
            .await?;
            match repaired {
                Err(error) if error.code == Code::DiskOutOfSpace => return Err(error),
                repaired => done = done.and(repaired),
            }
        }
        done
    }

    async fn repair_block(
        &self,
        container: &Arc<Container>,
        local: i64,
        peers: &mut [String],
    ) -> OpResult<()> {
        let bcsid = container.counters().bcsid;
        let plan = move |c: &Container| {
            let chunks = c.chunks_to_fetch(local)?;
            if let Some(chunk) = chunks.first() {
                c.check_room_for(local, chunk)?;
            }
            Ok(chunks)
        };
        for chunk in on_container(container, Lane::Read, plan).await? {
            // An open replica must catch up with its writers.
            if !matches!(container.state(), State::Open | State::Closing) {
                self.bandwidth.acquire(chunk.live_len()).await;
            }
            self.fetch(container, (local, chunk), peers).await?;
        }
        if !on_container(container, Lane::Sync, move |c| c.finish_repair(local)).await? {
            // The commit that has extended the block also wakes the worker.
            container.record_fetched(local, bcsid);
            return Ok(());
        }
        metrics::counter!(metric::DATANODE_BLOCKS_REPAIRED).increment(1);
        tracing::info!(block = %format!("{}/{local}", container.id()), "block repaired from another replica");
        self.storage.containers().mark_changed(container.id());
        Ok(())
    }

    /// Moves a peer that fails to the end of `peers`, so that it does not delay every chunk.
    async fn fetch(
        &self,
        container: &Arc<Container>,
        (local, chunk): (i64, Chunk),
        peers: &mut [String],
    ) -> OpResult<()> {
        let mut last = OpError::internal("no other member of the pipeline is known");
        for _ in 0..peers.len() {
            let stored = async {
                let fetched = self
                    .peers
                    .fetch(&peers[0], (container.id(), local), None, &chunk)
                    .await?;
                let chunk = chunk.clone();
                on_container(container, Lane::Write, move |c| {
                    let dead = from_sorted_bounds(&fetched.dead)
                        .ok_or_else(|| OpError::malformed("invalid dead ranges"))?;
                    if chunk.clone().trim(&dead) > 0 {
                        c.trim_block(0, local, &dead)?;
                    }
                    c.store_fetched(local, &chunk, &fetched.data)
                })
                .await
            };
            match stored.await {
                Ok(()) => return Ok(()),
                Err(error) => last = error,
            }
            peers.rotate_left(1);
        }
        Err(last)
    }
}
