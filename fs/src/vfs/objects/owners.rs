//! The processes whose close(2) publishes an upload.
//!
//! The kernel sends FLUSH for each closed descriptor, also when a child closes an inherited one at exec or exit. That
//! close must not publish the part that the parent has written so far.

use std::collections::HashMap;
use std::fs;

use parking_lot::Mutex;

/// The processes that have opened, written or truncated a file through one handle.
#[derive(Default)]
pub(super) struct Owners {
    /// Process id by thread id, which FUSE requests carry; `None` if the process cannot be determined.
    threads: Mutex<HashMap<u32, Option<u32>>>,
}

impl Owners {
    /// Adds the process of `thread`. Reads `/proc` once per thread, and does so now: the thread may exit before the
    /// close.
    pub(super) async fn add(&self, thread: u32) {
        if !self.threads.lock().contains_key(&thread) {
            let process = process_of(thread).await;
            self.threads.lock().insert(thread, process);
        }
    }

    /// Returns false only if `thread` certainly belongs to none of the processes.
    pub(super) async fn may_include(&self, thread: u32) -> bool {
        if self.threads.lock().contains_key(&thread) {
            return true;
        }
        let Some(process) = process_of(thread).await else {
            return true;
        };
        let threads = self.threads.lock();
        threads
            .values()
            .any(|owner| owner.is_none_or(|owner| owner == process))
    }
}

/// Returns the thread group id. The kernel reports a thread outside of the mount's pid namespace as 0.
async fn process_of(thread: u32) -> Option<u32> {
    if thread == 0 {
        return None;
    }
    let read = move || {
        // In the `/proc` of another pid namespace, the number means another thread.
        if fs::read_link("/proc/self").ok()?.to_str()?.parse() != Ok(std::process::id()) {
            return None;
        }
        // Unlike `stat`, `status` takes no lock that a process holds during exec. The name in it need not be UTF-8.
        let status = fs::read(format!("/proc/{thread}/status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let id = status.lines().find_map(|line| line.strip_prefix("Tgid:"))?;
        id.trim().parse().ok()
    };
    tokio::task::spawn_blocking(read).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_undetermined_process_counts_as_an_owner() {
        let (owners, process) = (Owners::default(), std::process::id());
        assert!(!owners.may_include(process).await);
        assert!(owners.may_include(0).await);
        assert!(owners.may_include(u32::MAX).await);
        owners.add(0).await;
        assert!(owners.may_include(process).await);
    }
}
