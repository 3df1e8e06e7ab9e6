//! Replies to this mount's changes that the kernel may not have applied to its caches yet.
//!
//! The kernel applies a reply only when the calling thread runs again. Suppose that mount A answers a rename from memory,
//! and that thread then waits for a CPU. Mount B recalls the directory and sees the new file, while other processes of A
//! still get the old one from their kernel. A therefore returns a delegation only after [`PendingReplies::settle`].
//! For the same reason, A invalidates [`PendingReplies::inodes`] before B may enter a bucket that A has had to itself.

use std::collections::HashMap;
use std::hash::Hash;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use parking_lot::Mutex;

use crate::cache::inode::table::InodeTable;
use crate::kernel::entries::Entries;
use crate::kernel::fences::{Fences, StaleDirectories};
use crate::kernel::invalidator::Invalidator;
use crate::kernel::{BARRIER, KERNEL_LOCK_TIMEOUT, Stale};

/// Pacing: how often a blocked barrier checks whether a later change holds the lock.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone)]
struct Reply {
    /// The inodes whose attributes it changes.
    inodes: Vec<u64>,
    /// When the old state leaves the kernel's caches by itself, in monotonic time.
    expiry: Duration,
}

/// A thread, and an inode, has one change of attributes at a time.
#[derive(PartialEq, Eq, Hash)]
enum Sequence {
    Thread(NonZeroU32),
    Inode(u64),
}

/// Keeps the last reply of each sequence of calls: a call proves that the kernel has applied the reply before it.
pub(crate) struct PendingReplies {
    /// By directory. The kernel locks it until it has applied the reply.
    names: Mutex<HashMap<u64, Reply>>,
    attributes: Mutex<HashMap<Sequence, Reply>>,
    /// Held while replies have left `attributes`, and their inodes are not invalidated yet.
    settling: tokio::sync::Mutex<()>,
    inodes: Arc<InodeTable>,
    invalidator: Arc<Invalidator>,
    entries: Arc<Entries>,
    fences: Arc<Fences>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl PendingReplies {
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        invalidator: &Arc<Invalidator>,
        entries: &Arc<Entries>,
        fences: &Arc<Fences>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            names: Mutex::default(),
            attributes: Mutex::default(),
            settling: tokio::sync::Mutex::default(),
            inodes: inodes.clone(),
            invalidator: invalidator.clone(),
            entries: entries.clone(),
            fences: fences.clone(),
            clock: clock.clone(),
        })
    }

    /// Records a change of the names that `files` have in `dir`. It adds to the reply of the same call, such as the
    /// other name of a rename: the next call begins with [`Self::locked_again`].
    pub(crate) fn add_names(&self, dir: u64, files: impl Iterator<Item = u64>) {
        let earlier = self.names.lock().get(&dir).map(|it| it.inodes.clone());
        let mut inodes = earlier.unwrap_or_default();
        for id in files.chain([dir]) {
            if !inodes.contains(&id) {
                inodes.push(id);
            }
        }
        self.add(&self.names, dir, inodes);
    }

    /// Records a change of attributes. `thread` is the caller, if known.
    pub(crate) fn add_attributes(&self, inode: u64, thread: Option<NonZeroU32>) {
        let sequence = thread.map_or(Sequence::Inode(inode), Sequence::Thread);
        self.add(&self.attributes, sequence, vec![inode]);
    }

    fn add<K: Eq + Hash>(&self, replies: &Mutex<HashMap<K, Reply>>, key: K, inodes: Vec<u64>) {
        let now = self.clock.monotonic();
        let expiry = self.entries.latest_expiry();
        let replies = &mut *replies.lock();
        if replies.len() == replies.capacity() {
            replies.retain(|_, reply| now < reply.expiry);
            replies.reserve(replies.len());
        }
        replies.insert(key, Reply { inodes, expiry });
    }

    /// Returns the inodes that the pending replies change, possibly more than once.
    pub(crate) fn inodes(&self) -> Vec<u64> {
        let now = self.clock.monotonic();
        let (names, attributes) = (self.names.lock(), self.attributes.lock());
        let replies = names.values().chain(attributes.values());
        let pending = replies.filter(|reply| now < reply.expiry);
        pending.flat_map(|reply| &reply.inodes).copied().collect()
    }

    /// Records that a new call holds the kernel's lock of `dir`. That call may wait for the return of `dir`.
    pub(crate) fn locked_again(&self, dir: u64) {
        self.names.lock().remove(&dir);
    }

    /// Invalidates the attributes that the last change of names in `dir` affects. The kernel has not got its reply.
    pub(crate) async fn discard_names(&self, dir: u64) {
        self.invalidate(self.pending_in(&[dir]).1).await;
    }

    /// Returns when the kernel shows the changes of all attributes, and those of the names in `directories`.
    pub(crate) async fn settle(&self, directories: &[u64]) {
        let (locked, stale) = self.pass_locks(directories).await;
        let mut barriers = StaleDirectories::default();
        for (id, reply) in locked.into_iter().zip(&stale) {
            if let Some(dir) = self.inodes.peek(id) {
                barriers.add(&dir, BARRIER.into(), Some(reply.expiry));
            }
        }
        self.fences.invalidate_locked(barriers).await;
        self.invalidate(stale).await;
        self.settle_attributes(|_| true).await;
    }

    /// Returns when the kernel shows the changes of the attributes of the selected inodes.
    pub(crate) async fn settle_attributes(&self, is_selected: impl Fn(&u64) -> bool) {
        let _turn = self.settling.lock().await;
        let is_due = |_: &Sequence, reply: &mut Reply| reply.inodes.iter().any(&is_selected);
        let stale = self
            .attributes
            .lock()
            .extract_if(is_due)
            .map(|(_, reply)| reply)
            .collect();
        self.invalidate(stale).await;
    }

    async fn invalidate(&self, mut stale: Vec<Reply>) {
        let now = self.clock.monotonic();
        stale.retain(|reply| now < reply.expiry);
        for reply in stale {
            for id in reply.inodes {
                if let Some(inode) = self.inodes.peek(id) {
                    self.invalidator.before_invalidation(&inode).await;
                    self.invalidator.invalidate_attributes(&inode);
                }
            }
        }
    }

    /// Waits until the locks of the directories have been free. After a timeout, returns those in doubt, and their replies.
    async fn pass_locks(&self, directories: &[u64]) -> (Vec<u64>, Vec<Reply>) {
        let deadline = self.clock.monotonic() + KERNEL_LOCK_TIMEOUT;
        let mut awaited = self.pending_in(directories).0;
        while !awaited.is_empty() {
            let barriers = awaited.iter().map(|&dir| Stale::Name {
                dir,
                name: BARRIER.into(),
            });
            let passed = self
                .invalidator
                .spawn_invalidation(vec![barriers.collect()]);
            tokio::pin!(passed);
            awaited = loop {
                tokio::select! {
                    biased;
                    _ = &mut passed => return Default::default(),
                    () = self.clock.sleep(POLL_INTERVAL) => {}
                }
                let (left, replies) = self.pending_in(&awaited);
                if self.clock.monotonic() > deadline {
                    return (left, replies);
                }
                if left.len() < awaited.len() {
                    break left;
                }
            };
        }
        Default::default()
    }

    /// Returns those of the directories that have a pending reply, and these replies.
    fn pending_in(&self, directories: &[u64]) -> (Vec<u64>, Vec<Reply>) {
        let now = self.clock.monotonic();
        let names = self.names.lock();
        let pending = |dir: &u64| {
            let reply = names.get(dir).filter(|reply| now < reply.expiry)?;
            Some((*dir, reply.clone()))
        };
        directories.iter().filter_map(pending).unzip()
    }
}
