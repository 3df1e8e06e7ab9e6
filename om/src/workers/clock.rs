//! Stores the replicated [`clock`] while a deadline is ahead, or a bucket has lifecycle rules.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::namespace::AdvanceClockRequest;
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::{clock, lifecycle};

/// A change of the leader loses up to this much uptime.
const INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct ClockTicker(pub(crate) Arc<Runner>);

#[async_trait]
impl Worker for ClockTicker {
    fn name(&self) -> String {
        "clock".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        if self
            .0
            .leader
            .read_cached(|rows| Ok(clock::needs_ticks(rows)? || lifecycle::is_in_use(rows)?))
            .await?
        {
            self.0
                .propose_checked(Body::AdvanceClock(AdvanceClockRequest::default()))
                .await?;
        }
        Ok(Next::After(INTERVAL))
    }
}
