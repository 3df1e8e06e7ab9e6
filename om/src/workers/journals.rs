//! Trims the journals of buckets by their age, and after a change of their bounds.

use ozone_proto::journal::JournalCutoff;
use ozone_proto::namespace::PurgeRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use super::{MAX_KEYS, MAX_ROWS};
use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::journal;

/// Proposes one command if a journal is due. Returns whether that has reached its limits, so that more may be due.
pub(super) async fn trim(runner: &Runner) -> Result<bool> {
    let leader = &runner.leader;
    let now_ms = leader.moment().wall_ms;
    let due = leader.read(move |rows| journal::due(&rows.view(), now_ms, MAX_KEYS));
    let (due, mut journals) = (due.await?, Vec::new());
    for it in &due {
        // While the clock is in doubt, only a surplus goes.
        let cutoff_ms = leader.cutoff(it.max_age).await?.unwrap_or(0);
        if it.oldest_ms.is_none_or(|oldest_ms| oldest_ms <= cutoff_ms) {
            let bucket_id = it.bucket.0;
            journals.push(JournalCutoff {
                bucket_id,
                cutoff_ms,
            });
        }
    }
    if journals.is_empty() {
        return Ok(false);
    }
    let request = PurgeRequest {
        journals,
        limit: MAX_ROWS,
        ..Default::default()
    };
    let rows = match runner.propose_checked(Body::Purge(request)).await? {
        Some(Reply::Purge(reply)) => reply.rows,
        _ => 0,
    };
    Ok(rows == MAX_ROWS || (rows > 0 && due.len() == MAX_KEYS))
}
