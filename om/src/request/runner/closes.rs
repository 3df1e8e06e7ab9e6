//! Repeats a change that only an open file keeps from applying. The kernel reports a close after close(2) has returned,
//! so the next command of a script can overtake that report.

use std::time::Duration;

use ozone_proto::om::{OmRequest, OmResponse};

use crate::error::Result;
use crate::request::runner::Runner;

/// Deadline: how long a change waits for the report of a close.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// Pacing: the shortest pause between attempts.
const POLL: Duration = Duration::from_millis(30);

impl Runner {
    /// Holds no guard between the attempts, so it delays neither opens nor delegations.
    pub(super) async fn execute_when_closed(&self, request: &OmRequest) -> Result<OmResponse> {
        let mut first_refusal = None;
        loop {
            let waited = {
                let mut response = self.execute(request).await?;
                if response.awaits_close.take().is_none() {
                    return Ok(response);
                }
                let now = self.leader.now();
                match now.saturating_sub(*first_refusal.get_or_insert(now)) {
                    waited if waited < MAX_WAIT => waited,
                    _ => return Ok(response),
                }
            };
            self.leader.clock.sleep(POLL.max(waited / 4)).await;
        }
    }
}
