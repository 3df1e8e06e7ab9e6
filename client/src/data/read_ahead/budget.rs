//! Shares the memory for prefetched data among the files of a client.
//!
//! A stream that finds the budget short ends the idle cursors of all files. Otherwise a paused reader keeps its data, and an
//! idle client needs no timer.

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::cursors::ReadGuard;
use super::{Fetch, Part, ReadAhead};

/// Pacing: the shortest time between two searches for idle cursors.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(250);

/// The prefetch budget of a client.
#[derive(Debug)]
pub(in crate::data) struct Budget {
    /// One permit for each KiB.
    permits: Arc<Semaphore>,
    /// Locked before any file.
    holders: Mutex<Holders>,
}

/// The files that may have segments.
#[derive(Debug, Default)]
struct Holders {
    files: Vec<Weak<Mutex<ReadAhead>>>,
    next_reclaim: Option<Instant>,
}

impl Budget {
    pub(in crate::data) fn new(kib: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(kib)),
            holders: Mutex::default(),
        }
    }

    /// Returns the state for a file whose windows begin with a `limit` in bytes. Dropping it cancels its prefetches.
    pub(in crate::data) fn open(&self, limit: usize) -> Arc<Mutex<ReadAhead>> {
        Arc::new(Mutex::new(ReadAhead::new(limit, self.permits.clone())))
    }

    /// Runs [`ReadAhead::plan`]. The caller keeps the guard until its read ends.
    pub(in crate::data) fn plan(
        &self,
        file: &Arc<Mutex<ReadAhead>>,
        now: Instant,
        read: Range<u64>,
        size: u64,
        start: impl Fn(Range<u64>) -> Fetch,
    ) -> (Vec<Part>, Option<ReadGuard>) {
        let mut state = file.lock();
        let parts = state.plan(read, size, start);
        let (guard, is_short) = (state.cursors.guard(), state.is_short);
        let is_new = !state.is_holder && !state.segments.is_empty();
        state.is_holder |= is_new;
        drop(state);
        if is_new {
            self.holders.lock().add(file);
        }
        if is_short {
            self.holders.lock().reclaim(now);
        }
        (parts, guard)
    }
}

impl Holders {
    fn add(&mut self, file: &Arc<Mutex<ReadAhead>>) {
        // Closed files leave before the list grows.
        if self.files.len() == self.files.capacity() {
            self.files.retain(|it| it.strong_count() > 0);
            self.files.reserve(self.files.len());
        }
        self.files.push(Arc::downgrade(file));
    }

    fn reclaim(&mut self, now: Instant) {
        if self.next_reclaim.is_some_and(|next| now < next) {
            return;
        }
        self.next_reclaim = Some(now + RECLAIM_INTERVAL);
        self.files.retain(|it| {
            it.upgrade()
                .is_some_and(|file| file.lock().release_idle(now))
        });
    }
}
