//! Progress reports, by which a caller tells a command in a queue from one that is stuck.
//!
//! A command waits for a disk, for another datanode or for Raft. The last two waits have their own timeouts. A running
//! command therefore makes progress unless its disk is stalled.

use std::time::Duration;

use ozone_proto::hdds::datanode::{ContainerCommandResponseProto, Result as Code, Type};
use tokio::time::{Instant, sleep};

use super::Call;
use super::responses::disconnected;
use crate::error::OpError;
use crate::peer::MAX_QUEUE_TIME;

/// Pacing. It exceeds the delay of a hedged read, so that reports do not keep a reader at a slow disk.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns the time from the monotonic `now` to the next report. All commands report together: a report also counts for
/// the reads behind it, so staggered ones would leave no gap for a hedge.
fn until_report(now: Duration) -> Duration {
    let phase = (now + INTERVAL / 2).as_nanos() % INTERVAL.as_nanos();
    INTERVAL * 3 / 2 - Duration::from_nanos(phase as u64)
}

/// Reports progress beside a running command. Resolves when the command is abandoned and may be cancelled.
pub(super) async fn report(call: &Call) -> OpError {
    let (command, began) = (call.head.cmd_type(), Instant::now());
    // A copy also reads other containers.
    let container = (command != Type::CopyRanges).then_some(call.container);
    // The caller of MeasureBlock asks all members, and must not wait for a leader without a quorum.
    while command != Type::MeasureBlock && began.elapsed() < MAX_QUEUE_TIME {
        sleep(until_report(call.dispatcher.clock.monotonic())).await;
        if call.responses.is_closed()
            && matches!(
                command,
                Type::WriteChunk | Type::ReadBlock | Type::ReadRanges
            )
        {
            return disconnected();
        }
        if call.dispatcher.storage.makes_progress(container) {
            let report = ContainerCommandResponseProto {
                result: Code::Success.into(),
                in_progress: Some(true),
                ..call.head.clone()
            };
            // Waits for room, because responses to later commands are no progress for this one. The caller may be gone.
            call.responses.send(report, None).await;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_that_begin_at_different_times_report_together() {
        for now in [6500, 6999, 7000, 7001, 7499].map(Duration::from_millis) {
            assert_eq!(now + until_report(now), Duration::from_secs(8));
        }
    }
}
