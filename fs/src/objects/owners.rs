//! The processes whose close(2) publishes an upload.
//!
//! The kernel sends FLUSH for each closed descriptor, also when a child closes an inherited one at exec or exit. That
//! close must not publish the part that the parent has written so far.
//!
//! WRITE and FLUSH carry a lock owner, which identifies the caller's descriptor table in every PID namespace. Opens and
//! truncations identify their process only by a thread id.

use std::collections::{HashMap, HashSet};
use std::num::NonZeroU32;

use parking_lot::Mutex;

use crate::host::processes::Process;

/// The processes that have opened, written or truncated a file through one handle.
#[derive(Default)]
pub(crate) struct Owners {
    /// Process id by thread id; `None` if the process cannot be determined.
    threads: Mutex<HashMap<Option<NonZeroU32>, Option<u32>>>,
    /// The lock owners that have written since their last close.
    writers: Mutex<HashSet<u64>>,
}

/// The process that closes a descriptor.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Closer {
    Owner,
    Other,
    /// It has not written, but may have opened or truncated the file.
    Unknown,
}

impl Owners {
    /// Adds the process of `thread`. Reads `/proc` once per thread, and does so now: the thread may exit before the
    /// close.
    pub(crate) async fn add(&self, thread: Option<NonZeroU32>) {
        if !self.threads.lock().contains_key(&thread) {
            let process = Process::of(thread).await.map(|process| process.id);
            self.threads.lock().insert(thread, process);
        }
    }

    /// Like [`add`](Self::add), for a write.
    pub(crate) async fn add_writer(&self, thread: Option<NonZeroU32>, lock_owner: Option<u64>) {
        self.writers.lock().extend(lock_owner);
        self.add(thread).await;
    }

    /// Records a close. Forgets the lock owner, because a later process can get the same one.
    pub(crate) async fn close(&self, thread: Option<NonZeroU32>, lock_owner: u64) -> Closer {
        let has_written = self.writers.lock().remove(&lock_owner);
        if has_written || (thread.is_some() && self.threads.lock().contains_key(&thread)) {
            return Closer::Owner;
        }
        let Some(process) = Process::of(thread).await else {
            return Closer::Unknown;
        };
        let threads = self.threads.lock();
        if threads.values().any(|owner| *owner == Some(process.id)) {
            Closer::Owner
        } else if threads.values().any(Option::is_none) {
            Closer::Unknown
        } else {
            Closer::Other
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_without_an_id_is_an_owner_from_its_write_to_its_close() {
        let (owners, known) = (Owners::default(), NonZeroU32::new(std::process::id()));
        assert_eq!(owners.close(known, 1).await, Closer::Other);
        owners.add_writer(None, Some(2)).await;
        assert_eq!(owners.close(known, 1).await, Closer::Unknown);
        assert_eq!(owners.close(None, 3).await, Closer::Unknown);
        assert_eq!(owners.close(None, 2).await, Closer::Owner);
        assert_eq!(owners.close(None, 2).await, Closer::Unknown);
    }
}
