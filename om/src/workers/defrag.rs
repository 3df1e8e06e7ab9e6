//! Defragments the checkpoints of snapshots. It runs on every member, and proposes no command.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::replica::state::OmState;
use crate::store::checkpoints::Defragmenter;

/// After at least this much work, the worker pauses for [`PAUSE_FACTOR`] times as long.
const SLICE: Duration = Duration::from_millis(20);
const PAUSE_FACTOR: u32 = 3;
/// Bounds the delay of a shutdown.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Runs the [`Defragmenter`] with about a quarter of one core.
pub(crate) struct DefragmentSnapshots {
    state: Arc<OmState>,
    interval: Duration,
    defragmenter: Defragmenter,
}

impl DefragmentSnapshots {
    /// An `interval` of zero disables the worker.
    pub(crate) fn new(state: Arc<OmState>, interval: Duration) -> Self {
        Self {
            state,
            interval,
            defragmenter: Defragmenter::default(),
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
            (defragmenter, has_more)
        });
        let (defragmenter, has_more) = round.await?;
        self.defragmenter = defragmenter;
        Ok(if has_more? {
            Next::Now
        } else {
            Next::After(self.interval)
        })
    }
}
