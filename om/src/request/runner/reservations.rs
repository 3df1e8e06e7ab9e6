//! Repeats a change that only the quota reservations of mounts keep from applying.

use std::time::Duration;

use ozone_proto::namespace::Change;
use ozone_proto::om::{OmRequest, OmResponse, Status};

use crate::error::Result;
use crate::request::runner::Runner;

/// How long a change waits: beyond the end of a dead mount's session, within a client's attempt.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// The pause between attempts. After a recall it starts with the shorter one, and doubles.
const POLL: Duration = Duration::from_millis(250);
const RECALL_POLL: Duration = Duration::from_millis(30);

impl Runner {
    /// Mounts return unused reservations unasked. A move out of a scope recalls those in use too.
    pub(super) async fn execute_when_unreserved(&self, request: &OmRequest) -> Result<OmResponse> {
        let (mut deadline, mut pause, mut poll) = (None, None, POLL);
        loop {
            let mut response = self.execute(request).await?;
            if response.status() != Status::QuotaReserved {
                return Ok(response);
            }
            let (now, recall) = (self.leader.now(), response.reservation_recall.take());
            if now >= *deadline.get_or_insert(now + MAX_WAIT) {
                response.set_status(Status::QuotaExceeded);
                return Ok(response);
            }
            if let Some(recall) = recall {
                if pause.is_none() {
                    pause = Some(self.leader.reservation_pauses.begin(recall.bucket));
                    poll = RECALL_POLL;
                }
                for session in recall.sessions {
                    let notice = Change {
                        object_id: recall.bucket,
                        quota: true,
                        ..Default::default()
                    };
                    self.leader.leases.notify(session, notice);
                }
            }
            self.leader.clock.sleep(poll).await;
            poll = POLL.min(poll * 2);
        }
    }
}
