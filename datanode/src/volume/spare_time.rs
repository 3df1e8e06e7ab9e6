//! Lets moves of containers use a disk without slowing its other work.
//!
//! A move knows nothing of the disk's speed, so it goes by time. While clients or repairs use the disk, the steps of all moves
//! take turns, and each is followed by a pause of several times its length. That length includes its wait behind clients.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Moves get about a sixth of the time of a disk that others use.
const PAUSE_FACTOR: u32 = 5;
/// Pacing: a disk counts as used for this long after a request.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Pacing: a step that has waited for a stalled disk must not let its copy seem stuck.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The use of one disk.
#[derive(Debug, Default)]
pub(crate) struct SpareTime {
    last_use: Mutex<Option<Instant>>,
    /// The end of the last pause. Locked during a step.
    turn: tokio::sync::Mutex<Option<Instant>>,
}

impl SpareTime {
    /// Records a request of a client, or a step of a repair.
    pub(crate) fn note_use(&self) {
        *self.last_use.lock() = Some(Instant::now());
    }

    /// Runs one step of a copy. If it `yields`, it waits for its turn.
    pub(crate) async fn run<T>(&self, yields: bool, step: impl Future<Output = T>) -> T {
        if !yields {
            self.note_use();
            return step.await;
        }
        let is_used = || {
            self.last_use
                .lock()
                .is_some_and(|at| at.elapsed() < IDLE_AFTER)
        };
        if !is_used() {
            return step.await;
        }
        let mut turn = self.turn.lock().await;
        if let Some(end) = *turn {
            sleep_until(end).await;
        }
        let began = Instant::now();
        let outcome = step.await;
        *turn = Some(Instant::now() + MAX_PAUSE.min(began.elapsed() * PAUSE_FACTOR));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn only_moves_on_a_used_disk_take_turns_and_pause() {
        const STEP: Duration = Duration::from_millis(10);
        for (yields, is_used) in [(true, false), (false, true), (true, true)] {
            let (disk, began) = (SpareTime::default(), Instant::now());
            *disk.last_use.lock() = is_used.then_some(began + MAX_PAUSE);
            let (running, most) = (Cell::new(0), Cell::new(0));
            let step = || async {
                running.set(running.get() + 1);
                tokio::task::yield_now().await;
                most.set(most.get().max(running.get()));
                sleep_until(Instant::now() + STEP).await;
                running.set(running.get() - 1);
            };
            join_all([(); 4].map(|()| disk.run(yields, step()))).await;
            let takes_turns = most.get() == 1 && began.elapsed() >= STEP * (4 + 3 * PAUSE_FACTOR);
            assert_eq!(takes_turns, yields && is_used);
        }
    }
}
