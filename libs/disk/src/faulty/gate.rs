//! Blocks fsyncs until a test releases them, so that the test can observe the system in between.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(super) struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
}

#[derive(Default)]
struct GateState {
    closed: bool,
    waiting: usize,
}

impl Gate {
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
    }

    pub(super) fn open(&self) {
        self.state.lock().closed = false;
        self.changed.notify_all();
    }

    /// Blocks while the gate is closed.
    pub(super) fn pass(&self) {
        let mut state = self.state.lock();
        state.waiting += 1;
        self.changed.notify_all();
        self.changed.wait_while(&mut state, |state| state.closed);
        state.waiting -= 1;
    }

    /// Waits until `count` threads are blocked. Returns false if `limit` expires first.
    pub(super) fn wait_for_blocked(&self, count: usize, limit: Duration) -> bool {
        let end = Instant::now() + limit;
        let mut state = self.state.lock();
        let few = |state: &mut GateState| state.waiting < count;
        !self
            .changed
            .wait_while_until(&mut state, few, end)
            .timed_out()
    }
}
