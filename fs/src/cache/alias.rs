//! Node aliases: a second node id for a file that another client has renamed.
//!
//! For `rename(a, b)` the kernel looks up both names. If they are one inode, it returns success and sends no request.
//! When another client's rename falls between the two lookups, both processes have "moved" the file. So the lookup that
//! discovers a move returns an alias. The kernel sees two inodes and sends the rename, which the OM refuses.
//!
//! An alias is transient, because a file must be one inode for the kernel. It is never cached, and lookups return the
//! inode number again after the first request for the alias: by then the racing rename has looked up its target.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU64;

use crate::cache::attr::Attr;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::wire::InodeKind;

/// An alias is the inode number with this bit and a counter of moves.
const ALIAS: u64 = 1 << 63;
const COUNTER_SHIFT: u32 = 48;
const COUNTER: u64 = 0xfff << COUNTER_SHIFT;

pub(crate) fn is_alias(node: u64) -> bool {
    node & ALIAS != 0
}

/// Returns the inode number of a node id.
pub(crate) fn inode_of(node: u64) -> u64 {
    match is_alias(node) {
        true => node & !(ALIAS | COUNTER),
        false => node,
    }
}

/// Identifies a name of the directory with the inode number `dir`.
pub(crate) fn location_hash(dir: u64, name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (dir, name).hash(&mut hasher);
    hasher.finish()
}

/// A directory entry that is passed to the kernel.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    location_hash: u64,
    ctime_ns: i64,
    /// The epoch of the request, if its reply granted a lease.
    leased: Option<RequestEpoch>,
}

impl Entry {
    pub(crate) fn new(dir: u64, name: &[u8], attr: &Attr, leased: Option<RequestEpoch>) -> Self {
        Self {
            location_hash: location_hash(dir, name),
            ctime_ns: attr.ctime_ns,
            leased,
        }
    }
}

/// How one file was last presented to the kernel.
#[derive(Debug, Default, Clone)]
pub(crate) struct KernelView {
    last: Option<Entry>,
    /// Epoch of the last change by another client.
    revoked: u64,
    moves: u16,
    /// The alias that lookups return at present.
    alias: Option<NonZeroU64>,
    /// Whether a reply that creates the kernel's inode, with valid attributes, may be in flight.
    pub(crate) offered: bool,
    /// Whether an invalidation has stopped waiting for such a reply.
    overtaken: bool,
    /// Whether the kernel got valid attributes since they were last invalidated.
    pub(crate) cached: bool,
    /// When it last got some, in ms on the clock of leases.
    pub(crate) cached_at_ms: u64,
    /// Whether an overlay has used the inode.
    pub(crate) in_layer: bool,
}

impl KernelView {
    /// Records the reply to a lookup. Returns the alias to reply with, if any.
    pub(crate) fn looked_up(&mut self, entry: Entry, attr: &Attr, leases: &Leases) -> Option<u64> {
        let last = self.last.replace(entry)?;
        let covered = |issued: RequestEpoch| {
            issued.epoch >= self.revoked && leases.is_valid(issued.generation)
        };
        let other_link = attr.nlink > 1 && last.ctime_ns == entry.ctime_ns;
        let moved = last.location_hash != entry.location_hash
            && !other_link
            && !last.leased.is_some_and(covered);
        // The kernel moves directories itself. Pipes and sockets connect by inode, without an open that can be refused.
        let eligible = !matches!(
            attr.kind,
            InodeKind::Directory | InodeKind::Fifo | InodeKind::Socket
        );
        if moved && eligible && attr.ino & COUNTER == 0 {
            self.moves = self.moves.wrapping_add(1);
            self.alias = NonZeroU64::new(
                ALIAS | (u64::from(self.moves) << COUNTER_SHIFT) & COUNTER | attr.ino,
            );
            self.offered = false;
        }
        self.alias.map(NonZeroU64::get)
    }

    /// Records an entry that the kernel gets while no rename can be looking it up.
    pub(crate) fn record_entry(&mut self, entry: Entry) {
        (self.last, self.alias) = (Some(entry), None);
    }

    /// Records a rename by this mount. The lease on the file continues.
    pub(crate) fn renamed(&mut self, entry: Entry) {
        let leased = self.last.and_then(|last| last.leased);
        self.record_entry(Entry { leased, ..entry });
    }

    /// Whether the kernel may have valid attributes. The caller invalidates them.
    pub(crate) fn take_cached(&mut self) -> bool {
        std::mem::take(&mut self.cached) || self.offered
    }

    /// Records that the offered attributes are stale, and may still reach the kernel.
    pub(crate) fn overtake_offer(&mut self) {
        (self.offered, self.cached, self.overtaken) = (false, true, true);
    }

    /// Whether an open must invalidate the attributes, after [`Self::overtake_offer`].
    pub(crate) fn take_overtaken(&mut self) -> bool {
        std::mem::take(&mut self.overtaken)
    }

    /// Records that another client is changing the file.
    pub(crate) fn revoke(&mut self, epoch: u64) {
        self.revoked = epoch;
    }

    /// Records that the kernel has sent a request for `node`.
    pub(crate) fn used(&mut self, node: u64) {
        self.alias.take_if(|alias| alias.get() == node);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use ozone_common::clock::ManualClock;

    use super::*;
    use crate::wire::InodeRow;

    #[test]
    fn only_a_move_by_another_client_gives_an_alias_until_it_is_used() {
        assert_aliases(InodeKind::File);
        assert_aliases(InodeKind::CharDevice);
    }

    fn assert_aliases(kind: InodeKind) {
        let leases = Leases::new(Arc::new(ManualClock::new(0)));
        leases.renewed(Duration::from_secs(1));
        let row = InodeRow {
            kind: kind.into(),
            ..Default::default()
        };
        let attr = Attr::of(7, &row);
        let lookup = |file: &mut KernelView, name: &[u8]| {
            file.looked_up(
                Entry::new(2, name, &attr, Some(leases.request_epoch())),
                &attr,
                &leases,
            )
        };
        let file = &mut KernelView::default();
        assert_eq!((lookup(file, b"a"), lookup(file, b"b")), (None, None));
        file.revoke(leases.next_epoch());
        let first = lookup(file, b"c").unwrap();
        assert_eq!((inode_of(first), lookup(file, b"c")), (7, Some(first)));
        leases.invalidate_all();
        let second = lookup(file, b"d").unwrap();
        file.used(first);
        assert_eq!(lookup(file, b"d"), Some(second));
        file.used(second);
        assert_eq!(lookup(file, b"d"), None);
    }
}
