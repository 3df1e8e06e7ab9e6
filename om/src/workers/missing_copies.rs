//! Runs the search for [`missing_copies`] after an upgrade. A new leader begins an unfinished search again.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::ids::BlockId;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_model::Redundancy;
use ozone_proto::namespace::{BlockRedundancy, MissingCopies, SettleCompactionRequest};
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::content::missing_copies;

/// References in one step.
const PAGE: usize = 1000;
/// Pacing: the pause after a search that could not judge every block.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) struct MissingCopySearch {
    runner: Arc<Runner>,
    cursor: Vec<u8>,
    /// Whether the search has passed a block of unknown redundancy, such as one whose datanodes are away.
    has_gaps: bool,
}

impl MissingCopySearch {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            cursor: Vec::new(),
            has_gaps: false,
        }
    }

    /// Asks SCM for the redundancies that the next page lacks. Returns whether it has them all afterwards.
    async fn record_redundancies(&self) -> Result<bool> {
        let blocks = self.unrecorded().await?;
        if blocks.is_empty() {
            return Ok(true);
        }
        let leader = &self.runner.leader;
        let containers = blocks.iter().map(|it| it.container.0).collect();
        let pipelines = leader.blocks.best_pipelines(containers, false).await?;
        let mut found = MissingCopies::default();
        for block in blocks {
            if let Some(pipeline) = pipelines.get(&block.container.0) {
                found.blocks.push(BlockRedundancy {
                    container: block.container.0,
                    local: block.local.0,
                    replication: Some(Redundancy::of_pipeline(pipeline).into()),
                });
            }
        }
        self.settle(found).await?;
        Ok(self.unrecorded().await?.is_empty())
    }

    async fn unrecorded(&self) -> Result<Vec<BlockId>> {
        let (leader, cursor) = (&self.runner.leader, self.cursor.clone());
        leader
            .read(move |store| missing_copies::unrecorded(&store.view(), &cursor, PAGE))
            .await
    }

    async fn settle(&self, found: MissingCopies) -> Result<()> {
        if found == MissingCopies::default() {
            return Ok(());
        }
        let request = SettleCompactionRequest {
            missing_copies: Some(found),
            ..Default::default()
        };
        self.runner
            .propose_checked(Body::SettleCompaction(request))
            .await
            .map(drop)
    }
}

#[boxed_async]
impl Worker for MissingCopySearch {
    fn name(&self) -> String {
        "missing-copies".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        if !leader
            .read_cached(|rows| missing_copies::is_search_due(rows))
            .await?
        {
            return Ok(Next::Done);
        }
        let began = leader.now();
        let is_recorded = self.record_redundancies().await?;
        self.has_gaps |= !is_recorded;
        let cursor = self.cursor.clone();
        let (mut found, next) = leader
            .read(move |store| missing_copies::search(&store.view(), &cursor, PAGE))
            .await?;
        let repeats = found.is_last && self.has_gaps;
        found.is_last &= !repeats;
        self.settle(found).await?;
        if repeats {
            (self.cursor, self.has_gaps) = (Vec::new(), false);
            return Ok(Next::After(REPEAT_INTERVAL));
        }
        self.cursor = next;
        // The search takes half of the time at most.
        Ok(Next::After(leader.now().saturating_sub(began)))
    }
}
