//! The processes whose close(2) publishes a file of an object store.
//!
//! The kernel sends FLUSH for each closed descriptor, also when a child closes an inherited one at exec or exit. That
//! close must not publish the part that the parent has written so far.
//!
//! WRITE and FLUSH carry a lock owner, which identifies the caller's descriptor table in every PID namespace. Opens and
//! truncations identify their process only by a thread id.

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use prost::Message;

use crate::host::processes::Process;

/// Most threads that are recorded for one handle. Its release publishes the changes of further ones.
const MAX_THREADS: usize = 64;

/// The processes that have opened, written or truncated a file through one handle.
pub(crate) struct Owners {
    pub(super) handle: u64,
    /// The threads of the calls without a lock owner.
    threads: Mutex<HashSet<Option<NonZeroU32>>>,
    /// The lock owners that have written since their last close.
    writers: Mutex<HashSet<u64>>,
    /// Whether the mount has given up their changes, and the file has not been emptied since.
    pub(super) has_lost: AtomicBool,
}

/// The record of [`Owners`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct OwnersRecord {
    #[prost(uint32, repeated, tag = "1")]
    threads: Vec<u32>,
    #[prost(fixed64, repeated, tag = "2")]
    writers: Vec<u64>,
    #[prost(bool, tag = "3")]
    has_lost: bool,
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
    pub(crate) fn new(handle: u64) -> Self {
        Self::from_record(handle, OwnersRecord::default())
    }

    pub(crate) fn has_lost(&self) -> bool {
        self.has_lost.load(Ordering::Acquire)
    }

    /// Returns whether the owner is new.
    pub(crate) fn add(&self, thread: Option<NonZeroU32>, lock_owner: Option<u64>) -> bool {
        if let Some(lock_owner) = lock_owner {
            return self.writers.lock().insert(lock_owner);
        }
        let mut threads = self.threads.lock();
        threads.len() < MAX_THREADS && threads.insert(thread)
    }

    pub(super) fn to_record(&self) -> OwnersRecord {
        let threads = Vec::from_iter(
            self.threads
                .lock()
                .iter()
                .map(|it| it.map_or(0, NonZeroU32::get)),
        );
        let writers = Vec::from_iter(self.writers.lock().iter().copied());
        OwnersRecord {
            threads,
            writers,
            has_lost: self.has_lost(),
        }
    }

    pub(super) fn from_record(handle: u64, record: OwnersRecord) -> Self {
        Self {
            handle,
            has_lost: record.has_lost.into(),
            threads: Mutex::new(record.threads.into_iter().map(NonZeroU32::new).collect()),
            writers: Mutex::new(record.writers.into_iter().collect()),
        }
    }

    /// Records a close. Forgets the lock owner, because a later process can get the same one.
    pub(crate) async fn close(&self, thread: Option<NonZeroU32>, lock_owner: u64) -> Closer {
        let (has_written, threads) = (
            self.writers.lock().remove(&lock_owner),
            self.threads.lock().clone(),
        );
        if has_written || (thread.is_some() && threads.contains(&thread)) {
            return Closer::Owner;
        }
        let Some(closing) = Process::of(thread).await else {
            return Closer::Unknown;
        };
        let mut closer = Closer::Other;
        for thread in threads {
            match Process::of(thread).await {
                Some(owner) if owner.id == closing.id => return Closer::Owner,
                Some(_) => {}
                None => closer = Closer::Unknown,
            }
        }
        closer
    }
}
