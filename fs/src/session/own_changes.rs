//! Changes that this mount has sent and its caches do not reflect yet.
//!
//! Until the reply arrives, the mount and its kernel serve the old state to other processes. That is correct only while
//! no other client can see the new state. In a shared bucket the OM therefore revokes this mount's leases too. In other
//! buckets it notifies the mount when a client enters, and the mount invalidates the inodes that are listed here.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_common::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cache::inode::Inode;
use crate::cache::inode::change_guard::ChangeGuard;
use crate::cache::leases::Leases;
use crate::cache::names::CachedName;
use crate::errno::Result;
use crate::session::sessions::Sessions;
use crate::session::tasks::Tasks;

/// Number of inodes that stay listed after their change: the kernel processes a reply a moment after it is sent.
const MAX_RECENT: usize = 32;
/// Pause before each attempt to settle a change whose outcome is unknown.
const BARRIER_INTERVAL: Duration = Duration::from_secs(1);

/// The numbers of the affected inodes.
#[derive(Default, Clone)]
pub(crate) struct ChangedInodes {
    pub(crate) in_flight: Vec<u64>,
    pub(crate) recent: VecDeque<u64>,
}

/// One change, from before the request until the mount's cache shows the reply.
#[must_use]
pub(crate) struct OwnChange<'a> {
    all: &'a OwnChanges,
    inodes: Vec<u64>,
    name: Option<(&'a Inode, &'a [u8], ChangeGuard)>,
}

/// Tracks the changes that await their replies.
pub(crate) struct OwnChanges {
    changed: Mutex<ChangedInodes>,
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
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
        stop: &watch::Sender<bool>,
    ) -> Arc<Self> {
        Arc::new(Self {
            changed: Mutex::default(),
            leases: leases.clone(),
            sessions: sessions.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
            stop: stop.subscribe(),
        })
    }

    /// Begins a change of the attributes of `inode`.
    pub(crate) fn changing_inode(&self, inode: &Inode) -> OwnChange<'_> {
        self.own_change(vec![inode.id])
    }

    /// Begins a change of `name` in `dir`.
    pub(crate) fn changing_name<'a>(
        &'a self,
        dir: &'a Arc<Inode>,
        name: &'a [u8],
    ) -> OwnChange<'a> {
        let cached = dir.names().lock().find(name, &self.leases);
        let mut change = self.own_change(match cached {
            CachedName::Inode(child) => vec![dir.id, child],
            _ => vec![dir.id],
        });
        change.name = Some((dir, name, ChangeGuard::new(dir)));
        change
    }

    fn own_change(&self, inodes: Vec<u64>) -> OwnChange<'_> {
        self.changed.lock().in_flight.extend(&inodes);
        OwnChange {
            all: self,
            inodes,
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
        self.changed.lock().clone()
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
        let mut changes = self.all.changed.lock();
        for id in &self.inodes {
            if let Some(at) = changes.in_flight.iter().position(|other| other == id) {
                changes.in_flight.swap_remove(at);
            }
            changes.recent.push_front(*id);
        }
        changes.recent.truncate(MAX_RECENT);
    }
}
