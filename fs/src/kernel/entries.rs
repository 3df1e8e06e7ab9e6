//! Names and attributes in replies to the kernel, and how long it may cache them.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use ozone_telemetry::metric;
use tokio::runtime::Handle;

use crate::cache::alias::Entry;
use crate::cache::attr::{Attr, AttrReply};
use crate::cache::implied;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::cache::names::{CachedName, NameCache};
use crate::errno::Result;
use crate::kernel::SLACK;
use crate::kernel::fences::Fences;
use crate::kernel::invalidator::Invalidator;
use crate::kernel::moves::Moves;
use crate::kernel::overlay::Overlays;
use crate::settings::Settings;
use crate::wire;

/// The result of a lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupReply {
    /// The name exists. One lookup was counted, which `Vfs::forget` subtracts.
    Inode(AttrReply),
    /// The name does not exist. The kernel may cache that for this long.
    Absent(Duration),
}

/// Caches entries, and decides their validity in the kernel.
pub(crate) struct Entries {
    /// Shared buckets in which this mount changes names, and until when all their directories are contended.
    contended: DashMap<u64, Duration>,
    ttl: Duration,
    asks_om: bool,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    invalidator: Arc<Invalidator>,
    overlays: Arc<Overlays>,
    fences: Arc<Fences>,
    moves: Arc<Moves>,
    clock: Arc<dyn Clock>,
    runtime: Handle,
}

#[boxed_async]
impl Entries {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        invalidator: &Arc<Invalidator>,
        overlays: &Arc<Overlays>,
        fences: &Arc<Fences>,
        moves: &Arc<Moves>,
        clock: &Arc<dyn Clock>,
        runtime: &Handle,
    ) -> Arc<Self> {
        Arc::new(Self {
            contended: DashMap::default(),
            ttl: settings.ttl,
            asks_om: settings.asks_om,
            leases: leases.clone(),
            inodes: inodes.clone(),
            invalidator: invalidator.clone(),
            overlays: overlays.clone(),
            fences: fences.clone(),
            moves: moves.clone(),
            clock: clock.clone(),
            runtime: runtime.clone(),
        })
    }

    /// Treats all directories of `bucket` as contended up to the time `until`.
    pub(crate) fn contend(&self, bucket: u64, until: Duration) {
        self.contended.insert(bucket, until);
    }

    /// Serves a lookup from the cache. Returns `None` on a miss.
    pub(crate) fn cached_lookup(&self, parent: &Inode, name: &[u8]) -> Option<LookupReply> {
        let mut names = parent.names().lock();
        match names.find(name, &self.leases) {
            CachedName::Inode(id) => {
                let entry_valid = self.entry_validity(parent, &mut names);
                drop(names);
                let inode = self.inodes.lookup_leased(id)?;
                Some(LookupReply::Inode(AttrReply {
                    entry_valid,
                    ..self.attr_reply(&inode)
                }))
            }
            CachedName::Absent => Some(LookupReply::Absent(
                self.absence_validity(parent, &mut names),
            )),
            CachedName::Unknown => None,
        }
    }

    /// Serves the lookup of a directory whose name has a lease, but whose row has none because its entries change. The
    /// kernel asks for the attributes before it uses them. Counts one lookup.
    pub(crate) fn cached_directory(&self, parent: &Inode, name: &[u8]) -> Option<AttrReply> {
        let mut names = parent.names().lock();
        let CachedName::Inode(id) = names.find(name, &self.leases) else {
            return None;
        };
        let entry_valid = self.entry_validity(parent, &mut names);
        drop(names);
        let is_known =
            |inode: &Inode| !self.asks_om && inode.is_directory() && inode.is_in_kernel();
        let attr = self.shown_attr(&*self.inodes.lookup_if(id, is_known)?);
        Some(AttrReply {
            attr,
            valid: Duration::ZERO,
            entry_valid,
        })
    }

    /// Caches an entry that was created or listed, and counts one lookup.
    pub(crate) fn register_entry(
        &self,
        parent: &Inode,
        name: &[u8],
        found: wire::Inode,
        issued: RequestEpoch,
    ) -> Result<AttrReply> {
        let (inode, attrs) = self.cache_entry(parent, name, found, issued)?;
        Ok(self.pass_entry(parent, name, &inode, attrs, issued))
    }

    /// Records that the kernel receives an entry other than by a lookup. Returns the attributes for the reply.
    pub(crate) fn pass_entry(
        &self,
        parent: &Inode,
        name: &[u8],
        inode: &Inode,
        attrs: AttrReply,
        issued: RequestEpoch,
    ) -> AttrReply {
        let leased = (attrs.valid > self.ttl).then_some(issued);
        let entry = Entry::new(parent.id, name, &attrs.attr, leased);
        inode.kernel_view.lock().record_entry(entry);
        self.moves.record(inode, parent.id, name);
        self.offer(inode, attrs)
    }

    /// Caches a reply about a name, and counts one lookup.
    pub(crate) fn cache_entry(
        &self,
        parent: &Inode,
        name: &[u8],
        found: wire::Inode,
        issued: RequestEpoch,
    ) -> Result<(Arc<Inode>, AttrReply)> {
        let leased = found.leased && self.leases.is_valid(issued.generation);
        let inode = self.inodes.insert(found, issued)?;
        let mut attrs = self.attr_reply(&inode);
        let mut names = parent.names().lock();
        if leased && names.insert(name, inode.id, issued) {
            attrs.entry_valid = self.entry_validity(parent, &mut names);
        } else {
            names.evict(name);
            attrs.valid = self.ttl;
        }
        Ok((inode, attrs))
    }

    /// Returns the attributes for a reply to the kernel. They get no lease while data is buffered and its commit
    /// is not queued, because that commit will change them.
    pub(crate) fn attr_reply(&self, inode: &Inode) -> AttrReply {
        let dirty = inode.has_unqueued_data();
        let is_fenced = inode.is_directory() && self.fences.is_raised(inode.id);
        inode.mark_size_reported();
        let valid =
            self.valid(!dirty && !is_fenced && inode.lease_to_kernel() && !inode.is_resizing());
        let attr = self.shown_attr(inode);
        inode.set_likely_kernel_size(attr.size);
        AttrReply {
            valid,
            entry_valid: self.ttl,
            attr,
        }
    }

    /// Like [`Self::attr_reply`], after a change. The kernel applies such a reply even after a later invalidation, which
    /// would open the fence of a directory.
    pub(crate) fn changed_attr_reply(&self, inode: &Inode) -> AttrReply {
        let attrs = self.attr_reply(inode);
        match inode.is_directory() {
            true => AttrReply::new(attrs.attr, self.ttl),
            false => attrs,
        }
    }

    fn shown_attr(&self, inode: &Inode) -> Attr {
        let attr = inode.attr();
        let mode = implied::reflected(&self.inodes, inode).map_or(attr.mode, |row| row.mode);
        Attr { mode, ..attr }
    }

    fn valid(&self, leased: bool) -> Duration {
        if leased {
            self.ttl.max(self.leases.remaining())
        } else {
            self.ttl
        }
    }

    /// Notes a reply that may create the kernel's inode. An invalidation that overtakes it has to be repeated.
    pub(crate) fn offer(&self, inode: &Inode, attrs: AttrReply) -> AttrReply {
        if attrs.valid <= self.ttl {
            return attrs;
        }
        inode.kernel_view.lock().offered = true;
        // A concurrent revocation may have missed the flag.
        let current = inode.is_leased() && self.shown_attr(inode) == attrs.attr;
        AttrReply {
            valid: if current { attrs.valid } else { self.ttl },
            ..attrs
        }
    }

    /// How long the kernel may cache a leased name of `dir`. The caller has checked the lease under the same lock.
    pub(crate) fn entry_validity(&self, dir: &Inode, names: &mut NameCache) -> Duration {
        let now = self.clock.monotonic();
        let bucket = self.contended.get(&dir.children().bucket_id);
        if self.asks_om || now < names.contended_until || bucket.is_some_and(|until| now < *until) {
            return self.ttl;
        }
        let left = self.leases.remaining();
        names.valid_until = names.valid_until.max(now + left + SLACK);
        left.max(self.ttl)
    }

    /// Like [`Self::entry_validity`], for a negative entry.
    pub(crate) fn absence_validity(&self, dir: &Inode, names: &mut NameCache) -> Duration {
        match self
            .invalidator
            .kernel()
            .is_some_and(|k| k.invalidates_negative_entries())
        {
            true => {
                let validity = self.entry_validity(dir, names);
                names.lose_track();
                validity
            }
            false => self.ttl,
        }
    }

    /// Ends the contention of a directory that is delegated to this mount, and that of its bucket.
    pub(crate) fn end_contention(&self, dir: &Inode) {
        self.contended.remove(&dir.children().bucket_id);
        dir.names().lock().contended_until = Duration::ZERO;
    }

    /// Forgets the buckets that have been quiet.
    pub(crate) fn expire_contention(&self) {
        let now = self.clock.monotonic();
        self.contended.retain(|_, until| now < *until);
    }

    /// Returns when the kernel has no valid name left. A new epoch is faster than their expiry, but it also unhashes
    /// working directories and drops the pages of closed files, so it is only for a broken assumption.
    pub(crate) async fn expire_all_names(&self) {
        let expiry = self.latest_expiry();
        if !self.begin_epoch().await {
            metrics::counter!(metric::FS_DENTRY_EXPIRY_WAITS).increment(1);
            self.clock
                .sleep(expiry.saturating_sub(self.clock.monotonic()))
                .await;
        }
    }

    /// When the kernel's last valid name of a directory expires; `None` if it has none.
    pub(crate) fn expiry(&self, names: &NameCache) -> Option<Duration> {
        Some(names.valid_until).filter(|until| self.clock.monotonic() < *until)
    }

    /// When everything that the kernel has received under the leases so far expires.
    pub(crate) fn latest_expiry(&self) -> Duration {
        self.leases.remaining() + self.clock.monotonic() + SLACK
    }

    /// Invalidates all names in the kernel. False if that is unsupported or unsafe.
    async fn begin_epoch(&self) -> bool {
        if self.overlays.is_overlaid() {
            return false;
        }
        let Some(kernel) = self.invalidator.kernel().cloned() else {
            return true;
        };
        let begun = self
            .runtime
            .spawn_blocking(move || kernel.invalidate_all_names());
        let begun = begun.await.unwrap_or(false);
        if begun {
            metrics::counter!(metric::FS_DENTRY_CACHE_RESETS).increment(1);
        }
        begun
    }
}
