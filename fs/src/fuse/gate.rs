//! Stops the readers at a moment without an unanswered request. Before Linux 6.9, only then may a server end: the kernel
//! cannot send a request again.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use parking_lot::{Condvar, Mutex};
use tokio::time::{Instant, sleep};

/// Deadline of one attempt. A running request may wait for one that no reader takes, so the readers must then continue.
const ATTEMPT: Duration = Duration::from_millis(500);
/// Pacing: between attempts, and between the checks of one.
const PAUSE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Gate {
    /// Spares the requests of newer kernels all other fields.
    is_needed: AtomicBool,
    running: AtomicUsize,
    state: Mutex<State>,
    opened: Condvar,
}

#[derive(Default)]
struct State {
    is_closed: bool,
    stopped_readers: usize,
}

/// Counts a request until it is dropped.
pub(super) struct Running(Arc<Gate>);

/// Keeps the gate closed until it is dropped.
struct Closed<'a>(&'a Gate);

impl Gate {
    /// Must precede the first request.
    pub(super) fn enable(&self) {
        self.is_needed.store(true, Ordering::Release);
    }

    fn is_needed(&self) -> bool {
        self.is_needed.load(Ordering::Acquire)
    }

    pub(super) fn enter(self: &Arc<Self>) -> Option<Running> {
        self.is_needed().then(|| {
            self.running.fetch_add(1, Ordering::AcqRel);
            Running(self.clone())
        })
    }

    /// Called by a reader that has answered or [entered](Self::enter) its request. Returns when it may read the next one.
    pub(super) fn before_read(&self) {
        if self.is_needed() {
            let mut state = self.state.lock();
            state.stopped_readers += 1;
            while state.is_closed {
                self.opened.wait(&mut state);
            }
            state.stopped_readers -= 1;
        }
    }

    /// Returns when all `readers` of the mount at `path` have stopped for good, and all their requests have replies.
    pub(super) async fn close(&self, readers: usize, path: &Path) {
        while self.is_needed() {
            self.state.lock().is_closed = true;
            let (closed, deadline) = (Closed(self), Instant::now() + ATTEMPT);
            for _ in 0..readers {
                // Only a request wakes an idle reader. This one never comes from a cache.
                let path = path.to_owned();
                tokio::task::spawn_blocking(move || statvfs(&path).is_ok());
            }
            while Instant::now() < deadline {
                let stopped = self.state.lock().stopped_readers;
                if stopped == readers && self.running.load(Ordering::Acquire) == 0 {
                    return std::mem::forget(closed);
                }
                sleep(POLL_INTERVAL).await;
            }
            drop(closed);
            tracing::warn!(
                "the handover waits for a call that does not end, such as one for a lock: Linux 6.9 would not"
            );
            sleep(PAUSE).await;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = false;
        self.0.opened.notify_all();
    }
}
