//! Defragments the checkpoints of snapshots, and removes the secrets of deleted GDPR files from the disk. It runs
//! on every member, and proposes no command.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ozone_common::clock::Clock;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::replica::state::OmState;
use crate::state::gdpr;
use crate::store::checkpoints::Defragmenter;

/// After at least this much work, the worker pauses for [`PAUSE_FACTOR`] times as long.
const SLICE: Duration = Duration::from_millis(20);
const PAUSE_FACTOR: u32 = 3;
/// Bounds the delay of a shutdown.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// The pause between two erasures, each of which may rewrite most of the database.
const ERASURE_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The pause before the first erasure after a start, and after one that was incomplete.
const ERASURE_RETRY: Duration = Duration::from_secs(3600);

/// Runs the [`Defragmenter`] with about a quarter of one core.
pub(crate) struct DefragmentSnapshots {
    state: Arc<OmState>,
    interval: Duration,
    defragmenter: Defragmenter,
    clock: Arc<dyn Clock>,
    /// Monotonic time.
    next_erasure: Duration,
}

impl DefragmentSnapshots {
    /// An `interval` of zero disables the worker.
    pub(crate) fn new(state: Arc<OmState>, interval: Duration, clock: Arc<dyn Clock>) -> Self {
        Self {
            state,
            interval,
            defragmenter: Defragmenter::default(),
            next_erasure: clock.monotonic() + ERASURE_RETRY,
            clock,
        }
    }
}

#[boxed_async]
impl Worker for DefragmentSnapshots {
    fn name(&self) -> String {
        "defragment-snapshots".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        if self.interval.is_zero() {
            return Ok(Next::Done);
        }
        let Ok(store) = self.state.store() else {
            return Ok(Next::After(self.interval));
        };
        let (state, gate) = (self.state.clone(), gate.clone());
        let mut defragmenter = std::mem::take(&mut self.defragmenter);
        let (now, now_ms) = (self.clock.monotonic(), self.clock.wall_ms());
        let is_due = now >= self.next_erasure;
        let round = ozone_kv::blocking(move || {
            let mut resumed = Instant::now();
            let mut pace = |_: u64| {
                if resumed.elapsed() >= SLICE {
                    std::thread::sleep(MAX_PAUSE.min(resumed.elapsed() * PAUSE_FACTOR));
                    resumed = Instant::now();
                }
                // A restore waits until `store` is dropped.
                !gate.is_cancelled() && state.store().is_ok()
            };
            let has_more = defragmenter.run(&store.db, &state.checkpoints, &mut pace);
            let erased = is_due.then(|| match gdpr::needs_erasure(&store.view(), now_ms)? {
                true => defragmenter.erase(&store.db, &state.checkpoints, &mut pace),
                false => Ok(true),
            });
            (defragmenter, has_more, erased)
        });
        let (defragmenter, has_more, erased) = round.await?;
        self.defragmenter = defragmenter;
        if let Some(erased) = erased {
            self.next_erasure = now + ERASURE_RETRY;
            match erased? {
                true => self.next_erasure = now + ERASURE_INTERVAL,
                false => tracing::warn!(
                    "the secrets of deleted GDPR files may still be on the OM's disk, which needs more free space, or has a running backup: the OM retries in an hour"
                ),
            }
        }
        Ok(if has_more? {
            Next::Now
        } else {
            Next::After(self.interval)
        })
    }
}
