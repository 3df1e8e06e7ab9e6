//! Stops the readers at a moment without an unanswered request. Before Linux 6.9, only then may a server end: the kernel
//! cannot send a request again.
//!
//! A wait for a lock may never end, so the next server continues it. The kernel takes the reply from any holder of the device.
//! EINTR would not make it repeat the call: without a signal, the program would get the kernel's internal error 512.

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use fuser::RequestId;
use futures::future::BoxFuture;
use nix::sys::statvfs::statvfs;
use ozone_macros::boxed_async;
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::time::{Instant, sleep};

use crate::fuse::interrupts::Interrupts;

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
    pub(super) interrupts: Interrupts,
    /// Whether the running requests belong to the next server. Each poll of a request shares this lock.
    is_frozen: RwLock<bool>,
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

#[boxed_async]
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
    pub(super) fn before_read(&self, last: RequestId) {
        // fuser may hold an interrupt back until the handler of its request returns.
        if self.is_needed() && !self.interrupts.contains(last) {
            let mut state = self.state.lock();
            state.stopped_readers += 1;
            while state.is_closed {
                self.opened.wait(&mut state);
            }
            state.stopped_readers -= 1;
        }
    }

    /// Stops and returns the running requests, if all of them wait for locks. The readers must have stopped.
    fn freeze(&self) -> Option<Vec<Vec<u8>>> {
        let mut is_frozen = self.is_frozen.try_write()?;
        let waiters = self.interrupts.lock_waiters();
        *is_frozen = waiters.len() == self.running.load(Ordering::Acquire);
        is_frozen.then_some(waiters)
    }

    /// Stops all `readers` of the mount at `path` for good. Returns the requests that have no reply.
    pub(super) async fn close(&self, readers: usize, path: &Path) -> Vec<Vec<u8>> {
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
                if stopped == readers
                    && let Some(waiters) = self.freeze()
                {
                    std::mem::forget(closed);
                    return waiters;
                }
                sleep(POLL_INTERVAL).await;
            }
            drop(closed);
            tracing::warn!("the handover waits for a call that does not end: Linux 6.9 would not");
            sleep(PAUSE).await;
        }
        Vec::new()
    }
}

#[boxed_async]
impl Running {
    /// Runs the request, unless the next server gets it first.
    pub(super) async fn run(self, mut work: BoxFuture<'static, ()>) {
        poll_fn(|context| {
            let is_frozen = self.0.is_frozen.read();
            match *is_frozen {
                true => Poll::Pending,
                false => work.as_mut().poll(context),
            }
        })
        .await;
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

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_an_uninterrupted_waiter_is_passed_on_and_then_gets_no_reply_here() {
        let gate = Arc::new(Gate::default());
        gate.enable();
        let [(running, _waiter), interrupted] = [2_u8, 4].map(|id| {
            let waiter = gate
                .interrupts
                .register(RequestId(id.into()), Some(vec![id]));
            (gate.enter().unwrap(), waiter)
        });
        gate.interrupts.interrupt(RequestId(4));
        assert_eq!(gate.freeze(), None);
        drop(interrupted);
        assert_eq!(gate.freeze(), Some(vec![vec![2]]));
        assert_eq!(running.run(async {}.boxed()).now_or_never(), None);
    }
}
