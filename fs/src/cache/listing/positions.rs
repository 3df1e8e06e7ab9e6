//! Directory positions (telldir, NFS cookies). The position after an entry is a hash of its name, the same in every
//! mount. To continue a listing, the OM needs the name: a bounded cache of recently listed names provides it, also
//! after the entry was removed.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;

use crate::cache::listing::DOTS;
use crate::ledger::{Kind, Ledger, Record};

/// Size of the cache in bytes: about 130,000 names of 20 bytes.
const CAPACITY: usize = 4 << 20;
/// Number of pages that stay for each inherited handle. Its last reply can span several.
const INHERITED_PAGES: usize = 8;

/// The position after the entry `name`: 62 bits of FNV-1a. NFS clients keep positions, so the function must not change.
pub(super) fn position_after(name: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = name.iter().fold(0xcbf2_9ce4_8422_2325, step);
    (hash & (u64::MAX >> 2)) + DOTS + 1
}

/// The names of one page with their positions.
pub(super) struct PageIndex {
    /// The position after each name.
    pub(super) positions: Vec<u64>,
    names: Names,
    _record: Option<Record>,
}

/// The names of a page, and its record. With it, the next server continues a listing after an entry that was removed.
#[derive(Clone, PartialEq, Message)]
struct Names {
    /// Offset in `text` at which each name ends.
    #[prost(fixed32, repeated, tag = "2")]
    ends: Vec<u32>,
    #[prost(bytes = "vec", tag = "3")]
    text: Vec<u8>,
    /// The handle that has listed them, or 0.
    #[prost(uint64, tag = "4")]
    handle: u64,
}

impl Names {
    fn get(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.text[start as usize..self.ends[index] as usize]
    }
}

impl PageIndex {
    pub(super) fn find(&self, position: u64) -> Option<usize> {
        self.positions.iter().position(|cached| *cached == position)
    }

    pub(super) fn name_before(&self, position: u64) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(self.names.get(self.find(position)?)))
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.names.ends.capacity() * 12 + self.names.text.capacity()
    }
}

/// The cache from positions to names, shared by all handles of a mount. The oldest page is evicted first.
#[derive(Default)]
pub(crate) struct Positions {
    cached: RwLock<PageQueue>,
    /// The last pages of the handles that were open at the takeover. Their cursors have ended with that server.
    inherited: HashMap<u64, VecDeque<Arc<PageIndex>>>,
    ledger: Ledger,
}

#[derive(Default)]
struct PageQueue {
    pages: VecDeque<Arc<PageIndex>>,
    bytes: usize,
}

impl Positions {
    /// Begins with the pages of the last server.
    pub(crate) fn new(ledger: Ledger) -> Self {
        let mut this = Self {
            ledger,
            ..Self::default()
        };
        for (id, names) in this.ledger.all::<Names>(Kind::Listing) {
            let handle = names.handle;
            let page = this.insert(names, Some(this.ledger.adopt(Kind::Listing, id)));
            if this.ledger.get::<()>(Kind::Handle, handle).is_some() {
                let pages = this.inherited.entry(handle).or_default();
                pages.push_front(page);
                pages.truncate(INHERITED_PAGES);
            }
        }
        this
    }

    /// Computes and caches the positions of a page.
    pub(super) fn add<'a>(
        &self,
        handle: u64,
        names: impl Iterator<Item = &'a [u8]>,
    ) -> Arc<PageIndex> {
        let mut page = Names {
            handle,
            ..Names::default()
        };
        for name in names {
            page.text.extend_from_slice(name);
            page.ends.push(page.text.len() as u32);
        }
        page.text.shrink_to_fit();
        let record = self.ledger.add(Kind::Listing, || page.clone());
        self.insert(page, record)
    }

    fn insert(&self, names: Names, record: Option<Record>) -> Arc<PageIndex> {
        let positions = (0..names.ends.len()).map(|index| position_after(names.get(index)));
        let page = Arc::new(PageIndex {
            positions: positions.collect(),
            names,
            _record: record,
        });
        let mut cached = self.cached.write();
        cached.bytes += page.bytes();
        cached.pages.push_front(page.clone());
        while cached.bytes > CAPACITY
            && let Some(oldest) = cached.pages.pop_back()
        {
            cached.bytes -= oldest.bytes();
        }
        page
    }

    /// The name before a position, if it is cached. Searches linearly: only a seek needs it.
    pub(super) fn name_before(&self, position: u64) -> Option<Bytes> {
        let cached = self.cached.read();
        cached
            .pages
            .iter()
            .chain(self.inherited.values().flatten())
            .find_map(|page| page.name_before(position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_names_are_evicted() {
        let positions = Positions::default();
        positions.add(0, [&b"first"[..], b"old"].into_iter());
        let cached = || positions.name_before(position_after(b"old"));
        assert_eq!(cached().as_deref(), Some(&b"old"[..]));
        for _ in 0..CAPACITY / 1024 {
            positions.add(0, [&[0; 1024][..]].into_iter());
        }
        assert_eq!(cached(), None);
    }

    #[test]
    fn the_last_page_of_an_inherited_handle_is_not_evicted() {
        let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
        ledger.put(Kind::Handle, 7, || 1_u64);
        let dead = Positions::new(ledger.clone());
        dead.add(7, [&b"open"[..]].into_iter());
        dead.add(8, [&b"shut"[..]].into_iter());
        let next = Positions::new(ledger.freeze());
        for _ in 0..CAPACITY / 1024 {
            next.add(9, [&[0; 1024][..]].into_iter());
        }
        let is_known = [b"open", b"shut"].map(|it| next.name_before(position_after(it)).is_some());
        assert_eq!(is_known, [true, false]);
    }

    #[test]
    fn the_names_of_positions_survive_a_crash() {
        let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
        let dead = Positions::new(ledger.clone());
        dead.add(0, [&b"first"[..], b"removed"].into_iter());
        let name = Positions::new(ledger.freeze()).name_before(position_after(b"removed"));
        assert_eq!(name.as_deref(), Some(&b"removed"[..]));
    }
}
