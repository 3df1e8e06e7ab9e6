//! Stores the replicated [`clock`], and reports when the wall clock comes into doubt.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_proto::namespace::AdvanceClockRequest;
use ozone_proto::om::om_request::Body;
use ozone_telemetry::metric;
use tokio_util::sync::CancellationToken;

use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::clock;

/// Pacing: the pause between two looks at the wall clock.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pacing: the ms between two ticks. A change of the leader loses up to this much uptime, which prolongs a retention.
const TICK_MS: u64 = 10_000;
/// Pacing: the same while no deadline or rule watches the clock, so that an idle cluster rarely writes.
const IDLE_TICK_MS: u64 = 600_000;

pub(crate) struct ClockTicker {
    runner: Arc<Runner>,
    was_in_doubt: bool,
}

impl ClockTicker {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            was_in_doubt: false,
        }
    }

    fn report(&mut self, is_in_doubt: bool) {
        if is_in_doubt && !self.was_in_doubt {
            metrics::counter!(metric::TIME_ASSUMPTION_BREACHES, "assumption" => "wall_clock")
                .increment(1);
            tracing::warn!(
                "the clock has jumped by over a day, or the OMs were down that long, so deletion by age is delayed: \
                 correct the date, or run `ozone admin om confirm-clock`"
            );
        }
        self.was_in_doubt = is_in_doubt;
    }
}

#[boxed_async]
impl Worker for ClockTicker {
    fn name(&self) -> String {
        "clock".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        // An OM that has lost its disk refuses to serve only while it has applied no command. A tick would hide the loss.
        let written = leader.state.written_tenure();
        if leader.state.position().index == 0 {
            tokio::select! {
                biased;
                () = gate.cancelled() => return Ok(Next::Tick(CHECK_INTERVAL)),
                () = leader.state.tenure_changed(written) => {}
                () = leader.clock.sleep(CHECK_INTERVAL) => {}
            }
            return Ok(Next::Now);
        }
        let (now, expiry) = (leader.moment(), leader.expiry.clone());
        let checked = leader.read_cached(move |rows| {
            let last = clock::last_tick(rows)?;
            // A jump in either direction is stored at once: the return from a clock that was behind is a gap too.
            let passed_ms = now.wall_ms.abs_diff(last.wall_ms);
            let is_due = (passed_ms >= TICK_MS && clock::is_watched(rows)?)
                || passed_ms >= IDLE_TICK_MS
                || !clock::is_ticking(rows)?;
            Ok((is_due, expiry.doubt_ms(rows)? > 0))
        });
        let (is_due, is_in_doubt) = checked.await?;
        self.report(is_in_doubt);
        if is_due {
            self.runner
                .propose_checked(Body::AdvanceClock(AdvanceClockRequest::default()))
                .await?;
        }
        Ok(Next::Tick(CHECK_INTERVAL))
    }
}
