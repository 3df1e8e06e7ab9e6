//! Orders `stat` behind a system call that changes the size of the file at the OM.
//!
//! Other clients see the new size once the OM has applied it. The kernel learns it only when the calling thread runs
//! again, and until then it may replace the size in replies to GETATTR by its old one. These replies therefore wait.

use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use tokio::sync::MutexGuard;

use crate::cache::inode::Inode;
use crate::cache::inode::file_data::AnsweredCall;
use crate::host::caller::Caller;
use crate::host::processes::cpu_time;
use crate::kernel::invalidator::Invalidator;

/// Assumptions: the time for a thread to take its reply, and that for one that `/proc` does not show.
const WAKE_TIMEOUT: Duration = Duration::from_secs(1);
const WAKE_TIME: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A change of a file's size, until just before its reply.
#[must_use]
pub(crate) struct Resize<'a> {
    last: MutexGuard<'a, Option<AnsweredCall>>,
    caller: Caller,
    clock: &'a dyn Clock,
}

impl Drop for Resize<'_> {
    fn drop(&mut self) {
        let thread = self.caller.pid.and_then(|pid| Some((pid, cpu_time(pid)?)));
        let deadline = self.clock.monotonic() + thread.map_or(WAKE_TIME, |_| WAKE_TIMEOUT);
        *self.last = Some(AnsweredCall { thread, deadline });
    }
}

#[boxed_async]
impl Invalidator {
    /// Begins a call that may change the size without buffering. Must precede the lock of the file's writer.
    pub(crate) async fn begin_resize<'a>(
        &'a self,
        caller: &Caller,
        inode: &'a Inode,
    ) -> Resize<'a> {
        let last = inode.data().resize.lock().await;
        // The OM does not revoke the lease of the mount that commits.
        if inode.kernel_view.lock().take_cached() {
            self.invalidate_attributes(inode);
        }
        Resize {
            last,
            caller: *caller,
            clock: &*self.clock,
        }
    }

    /// Waits until the kernel has the result of each resize that has begun.
    pub(crate) async fn await_resize(&self, inode: &Inode) {
        let Some(data) = inode.data_if_any() else {
            return;
        };
        let Some(call) = *data.resize.lock().await else {
            return;
        };
        let is_asleep = |(pid, used)| cpu_time(pid) == Some(used);
        while self.clock.monotonic() < call.deadline && call.thread.is_none_or(is_asleep) {
            self.clock.sleep(POLL_INTERVAL).await;
        }
        if let Ok(mut last) = data.resize.try_lock() {
            last.take_if(|last| *last == call);
        }
    }
}
