//! Changes that this mount has sent and its caches do not reflect yet.
//!
//! Until the reply arrives, the mount and its kernel serve the old state to other processes. That is correct only while
//! no other client can see the new state. In a shared bucket the OM therefore revokes this mount's leases too. In other
//! buckets it notifies the mount when a client enters, and the mount invalidates the inodes that are listed here.
//! An answered change passes to [`PendingReplies`], because the kernel applies its reply later.

use std::num::NonZeroU32;
use std::sync::Arc;

use nix::errno::Errno;
use ozone_common::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cache::alias::location_hash;
use crate::cache::inode::Inode;
use crate::cache::inode::change_guard::ChangeGuard;
use crate::cache::leases::Leases;
use crate::cache::names::CachedName;
use crate::errno::Result;
use crate::kernel::pending_replies::PendingReplies;
use crate::session::sessions::{BARRIER_INTERVAL, Sessions};
use crate::session::tasks::Tasks;

/// The numbers of the affected inodes.
pub(crate) struct ChangedInodes {
    pub(crate) in_flight: Vec<u64>,
    /// Those in flight, and those with a pending reply. Each occurs once.
    pub(crate) all: Vec<u64>,
}

/// One change, from before the request until the mount's cache shows the reply.
#[must_use]
pub(crate) struct OwnChange<'a> {
    all: &'a OwnChanges,
    inodes: Vec<u64>,
    /// The caller of a change of attributes, if known.
    thread: Option<NonZeroU32>,
    name: Option<(&'a Inode, &'a [u8], ChangeGuard)>,
}

/// Tracks the changes that await their replies.
pub(crate) struct OwnChanges {
    in_flight: Mutex<Vec<u64>>,
    /// The [`location_hash`] of each name in flight.
    names: Mutex<Vec<u64>>,
    replies: Arc<PendingReplies>,
    leases: Arc<Leases>,
    sessions: Arc<Sessions>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
    stop: watch::Receiver<bool>,
}

impl OwnChanges {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        sessions: &Arc<Sessions>,
        replies: &Arc<PendingReplies>,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
        stop: &watch::Sender<bool>,
    ) -> Arc<Self> {
        Arc::new(Self {
            in_flight: Mutex::default(),
            names: Mutex::default(),
            replies: replies.clone(),
            leases: leases.clone(),
            sessions: sessions.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
            stop: stop.subscribe(),
        })
    }

    /// Begins a change of the attributes of `inode`.
    pub(crate) fn changing_inode(
        &self,
        inode: &Inode,
        thread: Option<NonZeroU32>,
    ) -> OwnChange<'_> {
        let mut change = self.own_change(vec![inode.id]);
        change.thread = thread;
        change
    }

    /// Begins a change of `name` in `dir`, which the kernel has locked for this call.
    pub(crate) fn changing_name<'a>(
        &'a self,
        dir: &'a Arc<Inode>,
        name: &'a [u8],
    ) -> OwnChange<'a> {
        self.replies.locked_again(dir.id);
        let cached = dir.names().lock().find(name, &self.leases);
        let mut change = self.own_change(match cached {
            CachedName::Inode(child) => vec![dir.id, child],
            _ => vec![dir.id],
        });
        change.name = Some((dir, name, ChangeGuard::new(dir)));
        self.names.lock().push(location_hash(dir.id, name));
        change
    }

    /// Whether a system call is changing `name` in `dir`. The kernel updates its entry when that call ends.
    pub(crate) fn is_changing(&self, dir: u64, name: &[u8]) -> bool {
        self.names.lock().contains(&location_hash(dir, name))
    }

    fn own_change(&self, inodes: Vec<u64>) -> OwnChange<'_> {
        self.in_flight.lock().extend(&inodes);
        OwnChange {
            all: self,
            inodes,
            thread: None,
            name: None,
        }
    }

    /// Disables the cache while a change that has timed out can still be applied. That ends with the next command that
    /// the OM applies for this client: it raises the low-water mark.
    fn suspend_cache(&self) {
        let (leases, namespace) = (self.leases.clone(), self.sessions.namespace().clone());
        let (clock, stop) = (self.clock.clone(), self.stop.clone());
        leases.suspend();
        self.tasks.spawn("cache-barrier", async move {
            while !*stop.borrow() {
                clock.sleep(BARRIER_INTERVAL).await;
                let barrier = namespace.batch(Vec::new()).await;
                if barrier.is_ok() {
                    return leases.resume();
                }
            }
        });
    }

    pub(crate) fn changed_inodes(&self) -> ChangedInodes {
        // In this order, because a change that ends meanwhile moves from the first list to the second.
        let in_flight = self.in_flight.lock().clone();
        let mut all = self.replies.inodes();
        all.extend(&in_flight);
        all.sort_unstable();
        all.dedup();
        ChangedInodes { in_flight, all }
    }
}

impl OwnChange<'_> {
    /// Keeps the changed name out of the cache.
    pub(crate) fn invalidate_name(&self) {
        if let Some((dir, name, _)) = &self.name {
            dir.names()
                .lock()
                .invalidate(name, self.all.leases.next_epoch());
        }
    }

    /// Adds the files that the reply to a change of a name has named. The cache may not have known them.
    pub(crate) fn record_files(&self, files: &[u64]) {
        if let Some((dir, ..)) = &self.name {
            self.all.replies.add_names(dir.id, files.iter().copied());
        }
    }

    /// Records the outcome of the request.
    pub(crate) fn record_outcome<T>(&self, outcome: &Result<T>) {
        let failed = |errno| outcome.as_ref().is_err_and(|error| error.is(errno));
        if failed(Errno::ETIMEDOUT) {
            self.all.suspend_cache();
        }
        let Some((dir, name, _)) = &self.name else {
            return;
        };
        let mut names = dir.names().lock();
        let epoch = self.all.leases.next_epoch();
        match failed(Errno::EEXIST) {
            true => names.invalidate(name, epoch),
            false => names.added(epoch),
        }
    }
}

impl Drop for OwnChange<'_> {
    fn drop(&mut self) {
        let (replies, inodes) = (&self.all.replies, self.inodes.iter().copied());
        match &self.name {
            Some((dir, name, _)) => {
                replies.add_names(dir.id, inodes);
                remove_one(&mut self.all.names.lock(), location_hash(dir.id, name));
            }
            None => inodes.for_each(|id| replies.add_attributes(id, self.thread)),
        }
        let mut in_flight = self.all.in_flight.lock();
        for id in &self.inodes {
            remove_one(&mut in_flight, *id);
        }
    }
}

fn remove_one(numbers: &mut Vec<u64>, number: u64) {
    if let Some(at) = numbers.iter().position(|other| *other == number) {
        numbers.swap_remove(at);
    }
}
