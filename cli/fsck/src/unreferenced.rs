//! Finds the blocks that take space although nothing refers to them.
//!
//! A stored block only moves forward: in use, freed in the OM, queued in SCM, gone. It enters each stage before it leaves
//! the last. The stages are searched in that order, so a block that is in none and is still stored afterwards is leaked.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt, stream};
use ozone_client::data::BlockError;
use ozone_common::rate::RateLimit;
use ozone_proto::fsck::{Block, BlockPage, BlockUse, ListQueued};
use ozone_proto::hdds::datanode::Result as Code;
use tokio::time::{Instant, sleep};

use crate::FsckArgs;
use crate::cluster::Cluster;
use crate::report::Report;
use crate::verifier::CONCURRENCY;

/// Candidates that share one scan of the queues.
const MAX_CANDIDATES: usize = 1_000_000;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A block that is neither in use nor queued for deletion.
#[derive(Clone, prost::Message)]
pub(crate) struct Unreferenced {
    #[prost(message, required, tag = "1")]
    pub(crate) block: Block,
    #[prost(string, repeated, tag = "2")]
    pub(crate) datanodes: Vec<String>,
    /// False if it may go with a surplus replica.
    #[prost(bool, tag = "3")]
    pub(crate) is_leaked: bool,
}

/// Stored blocks that were not referenced when their container was checked.
pub(crate) struct Candidates<'a> {
    cluster: &'a Cluster,
    blocks: HashSet<Block>,
    rate: RateLimit,
    /// The rest of `--settle`. All listings share it, so that a dead datanode does not delay every page.
    patience: Duration,
}

impl<'a> Candidates<'a> {
    pub(crate) fn new(cluster: &'a Cluster, args: &FsckArgs) -> Self {
        Self {
            cluster,
            blocks: HashSet::new(),
            rate: RateLimit::new(args.rate.into()),
            patience: args.settle,
        }
    }

    /// Adds the blocks of these containers that are not in `referenced`.
    pub(crate) async fn collect(
        &mut self,
        containers: &BTreeSet<u64>,
        referenced: &HashSet<Block>,
        report: &mut Report,
    ) -> Result<()> {
        let stored = self
            .stored(containers, |block| !referenced.contains(block), report)
            .await?;
        self.blocks.extend(stored.iter().map(|it| it.block));
        if self.blocks.len() >= MAX_CANDIDATES {
            self.classify(report).await?;
        }
        Ok(())
    }

    /// Reports and forgets all candidates.
    pub(crate) async fn classify(&mut self, report: &mut Report) -> Result<()> {
        let (cluster, blocks) = (self.cluster, Vec::from_iter(self.blocks.drain()));
        let uses = cluster.uses(&blocks).await?;
        let open = uses.iter().filter(|it| **it == BlockUse::Open).count();
        let unused = blocks
            .into_iter()
            .zip(uses)
            .filter(|(_, it)| *it == BlockUse::None);
        let mut left: HashSet<_> = unused.map(|(block, _)| block).collect();
        let unused = left.len();
        remove_queued(&mut left, |list| cluster.freed_blocks(list)).await?;
        remove_queued(&mut left, |list| cluster.deleted_blocks(list)).await?;
        report.add_pending_blocks(open, unused - left.len());
        let containers = left.iter().map(|block| block.container).collect();
        for found in self
            .stored(&containers, |block| left.contains(block), report)
            .await?
        {
            report.add_unreferenced(found);
        }
        Ok(())
    }

    /// Returns the `wanted` blocks that any replica of the containers stores.
    async fn stored(
        &mut self,
        ids: &BTreeSet<u64>,
        wanted: impl Fn(&Block) -> bool,
        report: &mut Report,
    ) -> Result<Vec<Unreferenced>> {
        loop {
            let started = Instant::now();
            let (found, unlisted) = self.list(ids, &wanted).await?;
            if unlisted == 0 || self.patience.is_zero() {
                report.add_unlisted_replicas(unlisted);
                return Ok(found);
            }
            report.with_progress(sleep(RETRY_PAUSE)).await;
            self.patience = self.patience.saturating_sub(started.elapsed());
        }
    }

    /// One attempt of [`stored`](Self::stored). Also returns the number of replicas that have failed.
    async fn list(
        &self,
        ids: &BTreeSet<u64>,
        wanted: &impl Fn(&Block) -> bool,
    ) -> Result<(Vec<Unreferenced>, u64)> {
        let containers = self.cluster.locate(ids).await?;
        let mut calls = Vec::new();
        for container in containers.values() {
            for replica in &container.replicas {
                calls.push(async move {
                    (
                        replica,
                        container.has_surplus,
                        replica.stored_blocks().await,
                    )
                });
            }
        }
        let (mut found, mut unlisted) = (BTreeMap::new(), 0);
        let mut listed_blocks = 0;
        let mut calls = stream::iter(calls).buffer_unordered(CONCURRENCY);
        while let Some((replica, has_surplus, locals)) = calls.next().await {
            let container = replica.container();
            let locals = locals.unwrap_or_else(|error| {
                // A pipeline's member creates the container at the first write.
                // A container with surplus replicas, as on a decommissioned datanode, yields no leaks.
                if !has_surplus
                    && !matches!(
                        error,
                        BlockError::Datanode {
                            result: Code::ContainerNotFound,
                            ..
                        }
                    )
                {
                    unlisted += 1;
                }
                Vec::new()
            });
            listed_blocks += locals.len() as u64;
            for block in locals
                .into_iter()
                .map(|local| Block { container, local })
                .filter(wanted)
            {
                let entry = found
                    .entry((container, block.local))
                    .or_insert(Unreferenced {
                        block,
                        datanodes: Vec::new(),
                        is_leaked: !has_surplus,
                    });
                entry.datanodes.push(replica.to_string());
            }
        }
        self.rate.acquire(listed_blocks).await;
        Ok((found.into_values().collect(), unlisted))
    }
}

async fn remove_queued<F>(blocks: &mut HashSet<Block>, read: impl Fn(ListQueued) -> F) -> Result<()>
where
    F: Future<Output = Result<BlockPage>>,
{
    let mut next = Some(ListQueued::default());
    while let Some(list) = next.filter(|_| !blocks.is_empty()) {
        let page = read(list).await?;
        for block in &page.blocks {
            blocks.remove(block);
        }
        next = page.next.map(|after| ListQueued { after });
    }
    Ok(())
}
