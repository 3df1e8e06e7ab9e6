//! The inodes and directory entries of one mount. An inode lives while an entry, an open file or a call refers to it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ozone_model::grants::ALL_BYTES;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedMutexGuard, RwLock};

use super::connection::{Connection, preempt};
use super::messages::{Attr, AttrReply, Entry, Request};
use super::pages::Pages;
use crate::kernel::now;
use crate::trace;

const ROOT: u64 = 1;

pub(super) struct Superblock {
    pub(super) connection: Arc<Connection>,
    /// Runs the kernel's own work, which goes on while the mount is paused or dead.
    pub(super) runtime: Handle,
    inodes: Mutex<BTreeMap<u64, Weak<Inode>>>,
    /// Counts the changes of attributes and the evictions.
    version: AtomicU64,
    /// The version of the last eviction.
    evicted: AtomicU64,
    /// Entries from earlier epochs are invalid.
    epoch: AtomicU64,
    /// For the checks: when valid attributes have arrived, and until when their lease has lasted at least.
    pub(super) leases: Mutex<Vec<Range<Duration>>>,
}

/// The counters before a request. They show whether a change has overtaken its reply.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    version: u64,
    epoch: u64,
    time: Duration,
}

pub(crate) struct Inode {
    pub(super) node: u64,
    /// `i_rwsem`.
    pub(super) lock: RwLock<()>,
    pub(super) pages: Pages,
    superblock: Arc<Superblock>,
    lookups: AtomicU64,
    attributes: Mutex<Attributes>,
    children: Mutex<BTreeMap<String, Arc<Dentry>>>,
    name_locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

#[derive(Default)]
struct Attributes {
    attr: Attr,
    valid_until: Duration,
    version: u64,
    /// `inval_mask`: `stat` needs a request, but a check of permissions does not.
    is_modified: bool,
    /// `FUSE_I_SIZE_UNSTABLE`.
    is_resizing: bool,
}

pub(super) struct Dentry {
    /// `None` if the name does not exist.
    pub(super) inode: Option<Arc<Inode>>,
    epoch: u64,
    valid_until: Mutex<Duration>,
}

impl Stamp {
    /// The attributes in the reply to a change always apply.
    pub(super) fn of_change(self) -> Self {
        Self {
            version: u64::MAX,
            ..self
        }
    }
}

impl Superblock {
    /// Returns the root too.
    pub(super) fn new() -> (Arc<Self>, Arc<Inode>) {
        let superblock = Arc::new(Self {
            connection: Arc::default(),
            runtime: Handle::current(),
            inodes: Mutex::default(),
            version: AtomicU64::default(),
            evicted: AtomicU64::default(),
            epoch: AtomicU64::default(),
            leases: Mutex::default(),
        });
        let root = superblock.add(ROOT);
        (superblock, root)
    }

    pub(super) fn stamp(&self) -> Stamp {
        Stamp {
            version: self.version.load(Relaxed),
            epoch: self.epoch.load(Relaxed),
            time: now(),
        }
    }

    fn next_version(&self) -> u64 {
        self.version.fetch_add(1, Relaxed) + 1
    }

    pub(super) fn begin_epoch(&self) {
        self.epoch.fetch_add(1, Relaxed);
    }

    pub(super) fn find(&self, node: u64) -> Option<Arc<Inode>> {
        self.inodes.lock().get(&node)?.upgrade()
    }

    fn add(self: &Arc<Self>, node: u64) -> Arc<Inode> {
        let inode = Arc::new(Inode {
            node,
            lock: RwLock::default(),
            pages: Pages::default(),
            superblock: self.clone(),
            lookups: AtomicU64::default(),
            attributes: Mutex::default(),
            children: Mutex::default(),
            name_locks: Mutex::default(),
        });
        self.inodes.lock().insert(node, Arc::downgrade(&inode));
        inode
    }

    /// `fuse_iget`: counts one lookup.
    pub(super) async fn accept(self: &Arc<Self>, entry: Entry, sent: Stamp) -> Arc<Inode> {
        let known = self.find(entry.node);
        // An evicted inode may have had newer attributes.
        let is_suspect = known.is_none() && self.evicted.load(Relaxed) > sent.version;
        let inode = known.unwrap_or_else(|| self.add(entry.node));
        inode.lookups.fetch_add(1, Relaxed);
        inode.update(entry.attrs, sent).await;
        if is_suspect {
            inode.expire();
        }
        inode
    }

    /// Sends FORGET, possibly after later requests.
    pub(super) fn forget(&self, node: u64, lookups: u64) {
        let connection = self.connection.clone();
        self.runtime.spawn(async move {
            preempt().await;
            connection.send(0, node, Request::Forget(lookups))
        });
    }

    /// `d_prune_aliases`: removes the entries of the selected inodes that have no other use.
    pub(super) fn prune(&self, is_selected: impl Fn(u64) -> bool) {
        let is_unused = |inode: &Arc<Inode>| {
            is_selected(inode.node)
                && Arc::strong_count(inode) == 1
                && inode.children.lock().is_empty()
        };
        let nodes = Vec::from_iter(self.inodes.lock().keys().copied());
        for dir in nodes.into_iter().filter_map(|node| self.find(node)) {
            dir.children.lock().retain(|_, dentry| {
                Arc::strong_count(dentry) > 1 || !dentry.inode.as_ref().is_some_and(is_unused)
            });
        }
    }
}

impl Inode {
    /// Returns the cached attributes, even if they are invalid.
    pub(crate) fn attr(&self) -> Attr {
        self.attributes.lock().attr
    }

    pub(super) fn has_valid_mode(&self) -> bool {
        now() < self.attributes.lock().valid_until
    }

    pub(super) fn has_valid_attr(&self) -> bool {
        self.has_valid_mode() && !self.attributes.lock().is_modified
    }

    pub(super) fn has_changed_since(&self, stamp: Stamp) -> bool {
        self.attributes.lock().version > stamp.version
    }

    /// `fuse_change_attributes`: a new size drops all pages, but other threads see the size before that.
    pub(super) async fn update(&self, reply: AttrReply, sent: Stamp) {
        if !reply.valid.is_zero() {
            self.superblock
                .leases
                .lock()
                .push(now()..sent.time + reply.valid);
        }
        let size = self.attr().size;
        self.set_attributes(reply, sent);
        if self.attr().size != size && !self.pages.is_empty() {
            preempt().await;
            self.pages.invalidate(ALL_BYTES).await;
        }
    }

    fn set_attributes(&self, reply: AttrReply, sent: Stamp) {
        let mut cached = self.attributes.lock();
        if cached.version > sent.version || cached.is_resizing {
            return trace::event("overtaken attributes", self.node);
        }
        *cached = Attributes {
            attr: reply.attr,
            valid_until: now() + reply.valid,
            version: self.superblock.next_version(),
            ..Attributes::default()
        };
    }

    /// `fuse_read_update_size`, after a short read.
    pub(super) fn lower_size(&self, size: u64, sent: Stamp) {
        let mut cached = self.attributes.lock();
        if cached.version <= sent.version && size < cached.attr.size && !cached.is_resizing {
            (cached.attr.size, cached.version) = (size, self.superblock.next_version());
        }
    }

    /// Records a change that the kernel knows of. It discards the attributes in replies that are in flight.
    pub(super) fn modify(&self, change: impl FnOnce(&mut Attr)) {
        let mut cached = self.attributes.lock();
        change(&mut cached.attr);
        (cached.version, cached.is_modified) = (self.superblock.next_version(), true);
    }

    /// `fuse_invalidate_attr`.
    pub(super) fn expire(&self) {
        self.attributes.lock().valid_until = Duration::ZERO;
    }

    pub(super) fn set_resizing(&self, is_resizing: bool) {
        self.attributes.lock().is_resizing = is_resizing;
    }

    /// `d_alloc_parallel`: one thread at a time looks up a name that has no entry.
    pub(super) async fn lock_name(&self, name: &str) -> OwnedMutexGuard<()> {
        let lock = self
            .name_locks
            .lock()
            .entry(name.to_owned())
            .or_default()
            .clone();
        lock.lock_owned().await
    }

    pub(super) fn child(&self, name: &str) -> Option<Arc<Dentry>> {
        self.children.lock().get(name).cloned()
    }

    /// Caches the entry in a reply.
    pub(super) async fn add_child(&self, name: &str, entry: Entry, sent: Stamp) -> Arc<Dentry> {
        tracing::debug!(dir = self.node, name, "{entry:?}");
        let inode = match entry.node {
            0 => None,
            _ => Some(self.superblock.accept(entry, sent).await),
        };
        let dentry = Arc::new(Dentry {
            inode,
            epoch: sent.epoch,
            valid_until: Mutex::new(now() + entry.valid),
        });
        self.attach(name, dentry.clone());
        dentry
    }

    pub(super) fn attach(&self, name: &str, dentry: Arc<Dentry>) {
        self.children.lock().insert(name.to_owned(), dentry);
    }

    /// Removes `dentry`, unless another entry has replaced it.
    pub(super) fn detach(&self, name: &str, dentry: &Arc<Dentry>) {
        if self
            .child(name)
            .is_some_and(|child| Arc::ptr_eq(&child, dentry))
        {
            self.children.lock().remove(name);
        }
    }
}

impl Drop for Inode {
    /// `fuse_evict_inode`.
    fn drop(&mut self) {
        let superblock = &self.superblock;
        superblock.inodes.lock().remove(&self.node);
        if self.attr().links > 0 {
            superblock.evicted.store(superblock.next_version(), Relaxed);
        }
        superblock.forget(self.node, self.lookups.load(Relaxed));
    }
}

impl Dentry {
    pub(super) fn is_in_epoch(&self, stamp: Stamp) -> bool {
        self.epoch == stamp.epoch
    }

    pub(super) fn is_expired(&self) -> bool {
        *self.valid_until.lock() <= now()
    }

    /// The validity counts from now, however old the reply is.
    pub(super) fn set_validity(&self, valid: Duration) {
        *self.valid_until.lock() = now() + valid;
    }
}
