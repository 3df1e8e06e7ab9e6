//! Keeps reads of unreachable data from filling the kernel's background slots (docs/design/caching.md).
//!
//! Each read-ahead takes a slot, and without a free one no file can be read. A read-ahead may fail: a thread that needs
//! the page then requests it itself, which takes no slot. That second request must not fail, and looks the same. But
//! its thread sleeps until the reply. So a request is a read-ahead if its thread is later seen anywhere else.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::LazyLock;

use ozone_macros::boxed_async;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::fuse::abandoned::CHECK_INTERVAL;
use crate::fuse::init::MAX_BACKGROUND;
use crate::host::processes::{awaits_no_reply, has_exited, is_killed};

/// With more slow reads, read-ahead fails. Below that it may just wait for a full link, where single pages are worse.
static MAX_SLOW_READS: LazyLock<usize> =
    LazyLock::new(|| half_of_slots(&std::fs::read_to_string(USER_LIMIT).unwrap_or_default()));
/// The kernel silently cuts the slots of an unprivileged mount to this. Reading it does not block.
const USER_LIMIT: &str = "/sys/module/fuse/parameters/max_user_bgreq";

fn half_of_slots(user_limit: &str) -> usize {
    let limit = user_limit.trim().parse().unwrap_or(usize::MAX);
    limit.clamp(2, MAX_BACKGROUND.into()) / 2
}

/// The reads for the page cache that have waited for [`CHECK_INTERVAL`].
#[derive(Default)]
pub(super) struct PageReads(Mutex<State>);

#[derive(Default)]
struct State {
    slow: usize,
    threads: HashMap<NonZeroU32, Thread>,
}

#[derive(Default)]
struct Thread {
    slow: usize,
    /// Its requests from before this time are read-ahead, and fail. After the first failure it waits for a reply.
    seen_elsewhere: Option<Instant>,
}

/// Counts a slow read until it is dropped.
struct SlowRead<'a>(&'a PageReads, NonZeroU32);

#[boxed_async]
impl PageReads {
    /// Completes when a read that `thread` has just sent should fail. No program sees that failure.
    pub(super) async fn dispensable(&self, thread: NonZeroU32) {
        let arrived = Instant::now();
        tokio::time::sleep(CHECK_INTERVAL).await;
        let read = SlowRead::new(self, thread);
        while !(read.must_free_slot(arrived) || has_exited(thread) || is_killed(thread)) {
            // Bounds the work of all reads together.
            let rounds = 1 + self.0.lock().slow / *MAX_SLOW_READS;
            tokio::time::sleep(CHECK_INTERVAL * rounds as u32).await;
        }
    }
}

impl<'a> SlowRead<'a> {
    fn new(reads: &'a PageReads, thread: NonZeroU32) -> Self {
        let mut state = reads.0.lock();
        state.slow += 1;
        state.threads.entry(thread).or_default().slow += 1;
        Self(reads, thread)
    }

    fn must_free_slot(&self, arrived: Instant) -> bool {
        let Self(PageReads(state), thread) = *self;
        let (now, is_crowded) = (Instant::now(), state.lock().slow > *MAX_SLOW_READS);
        let seen = (is_crowded && awaits_no_reply(thread)).then_some(now);
        let mut state = state.lock();
        let thread = state.threads.entry(thread).or_default();
        thread.seen_elsewhere = thread.seen_elsewhere.max(seen);
        thread.seen_elsewhere > Some(arrived)
    }
}

impl Drop for SlowRead<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.slow -= 1;
        let thread = state.threads.entry(self.1).or_default();
        thread.slow -= 1;
        if thread.slow == 0 {
            state.threads.remove(&self.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_reads_take_half_of_the_slots_of_an_unprivileged_mount() {
        assert_eq!(
            ["300\n", "7864\n", "", "1"].map(half_of_slots),
            [150, 512, 512, 1]
        );
    }
}
