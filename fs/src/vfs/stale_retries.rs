//! The second attempt of a system call that has failed with ESTALE.
//!
//! Another client can replace a name between the kernel's lookup and its use of the file. The kernel then looks the name
//! up again, but only once. So the second lookup pins the file that it finds, and the second open accepts an
//! [alias](crate::cache::alias).

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use ozone_macros::boxed_async;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::LookupReply;
use crate::vfs::Vfs;
use crate::wire::InodeKind;

/// Maximum number of threads that are tracked.
const MAX_THREADS: usize = 1024;
/// A retry looks a name up twice if its cached entry turns out to be stale, and a rename has two names. It starts
/// over each time that the entry from another thread's lookup is stale too.
const MAX_PINS: usize = 16;
/// How long a retry is awaited, and its file stays pinned if no open follows. Longer than a failover.
const PATIENCE: Duration = Duration::from_secs(5);

/// Callers without a thread id share one retry. If another of them takes it, the call may fail with ESTALE again.
type Thread = Option<NonZeroU32>;

/// An expected retry. Dropping it releases its pins.
pub(super) struct Retry {
    thread: Thread,
    since: Instant,
    pins: Vec<oneshot::Sender<()>>,
}

/// The threads whose last call failed with ESTALE.
#[derive(Default)]
pub(crate) struct StaleRetries {
    retries: Mutex<Vec<Retry>>,
    /// Spares other lookups and opens the lock.
    any: AtomicBool,
}

impl StaleRetries {
    /// Records that a call of `thread` fails with ESTALE.
    pub(crate) fn expect(&self, thread: Thread) {
        self.insert(thread, Vec::new());
    }

    fn insert(&self, thread: Thread, pins: Vec<oneshot::Sender<()>>) {
        let mut retries = self.retries.lock();
        retries.retain(|retry| retry.thread != thread);
        if retries.len() == MAX_THREADS {
            retries.remove(0);
        }
        retries.push(Retry {
            thread,
            since: Instant::now(),
            pins,
        });
        self.any.store(true, Ordering::Release);
    }

    fn with<T>(
        &self,
        thread: Thread,
        action: impl FnOnce(&mut Vec<Retry>, usize) -> T,
    ) -> Option<T> {
        if !self.any.load(Ordering::Acquire) {
            return None;
        }
        let mut retries = self.retries.lock();
        retries.retain(|retry| retry.since.elapsed() < PATIENCE);
        self.any.store(!retries.is_empty(), Ordering::Release);
        let at = retries.iter().position(|retry| retry.thread == thread)?;
        Some(action(&mut retries, at))
    }

    pub(super) fn needs_pin(&self, thread: Thread) -> bool {
        self.with(thread, |retries, at| retries[at].pins.len() < MAX_PINS) == Some(true)
    }

    pub(super) fn take(&self, thread: Thread) -> Option<Retry> {
        self.with(thread, Vec::remove)
    }
}

#[boxed_async]
impl Vfs {
    /// Like [`Vfs::lookup`], but a file in the result outlives its name until the caller has opened it.
    pub(super) async fn lookup_and_pin(
        &self,
        caller: &Caller,
        parent: u64,
        name: &[u8],
    ) -> Result<LookupReply> {
        let began = Instant::now();
        loop {
            let reply = self.lookup(caller, parent, name).await?;
            let ino = match &reply {
                LookupReply::Inode(found) if found.attr.kind == InodeKind::File => found.attr.ino,
                _ => return Ok(reply),
            };
            let unpin = match self.pin_file(caller, ino).await {
                Ok(Some(unpin)) => unpin,
                Err(error) if error.is(Errno::ESTALE) && began.elapsed() < PATIENCE => {
                    self.forget(ino, 1);
                    continue;
                }
                // The call that follows meets the error itself, if it concerns that call.
                Ok(None) | Err(_) => return Ok(reply),
            };
            let (pin, dropped) = oneshot::channel();
            let mut pins = self
                .stale_retries
                .take(caller.pid)
                .map(|retry| retry.pins)
                .unwrap_or_default();
            pins.push(pin);
            self.stale_retries.insert(caller.pid, pins);
            tokio::spawn(async move {
                let _ = tokio::time::timeout(PATIENCE, dropped).await;
                unpin.await;
            });
            return Ok(reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_thread_that_got_estale_has_a_retry_and_only_once() {
        let retries = StaleRetries::default();
        let [one, two] = [1, 2].map(NonZeroU32::new);
        assert!(retries.take(one).is_none());
        retries.expect(one);
        assert!(retries.needs_pin(one) && !retries.needs_pin(two));
        assert!(retries.take(two).is_none() && retries.take(one).is_some());
        assert!(retries.take(one).is_none());
    }
}
