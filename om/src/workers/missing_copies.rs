//! Runs the search for [`missing_copies`] after an upgrade. A new leader begins an unfinished search again.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::namespace::{MissingCopies, SettleCompactionRequest};
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::content::missing_copies;
use crate::store::layout_version::Feature;

/// References in one step.
const PAGE: usize = 1000;
/// Pacing: the interval between looks for the finalization.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct MissingCopySearch {
    runner: Arc<Runner>,
    cursor: Vec<u8>,
}

impl MissingCopySearch {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            cursor: Vec::new(),
        }
    }
}

#[async_trait]
impl Worker for MissingCopySearch {
    fn name(&self) -> String {
        "missing-copies".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        if !leader.common_layout().has(Feature::MissingCopies) {
            return Ok(Next::Tick(INTERVAL));
        }
        if !leader
            .read_cached(|rows| missing_copies::is_search_due(rows))
            .await?
        {
            return Ok(Next::Done);
        }
        let (cursor, began) = (self.cursor.clone(), leader.now());
        let (found, next) = leader
            .read(move |store| missing_copies::search(&store.view(), &cursor, PAGE))
            .await?;
        if found != MissingCopies::default() {
            let request = SettleCompactionRequest {
                missing_copies: Some(found),
                ..Default::default()
            };
            self.runner
                .propose_checked(Body::SettleCompaction(request))
                .await?;
        }
        self.cursor = next;
        // The search takes half of the time at most.
        Ok(Next::After(leader.now().saturating_sub(began)))
    }
}
