//! Directory positions (telldir, NFS cookies). The position after an entry is a hash of its name, the same in every
//! mount. To continue a listing, the OM needs the name: a bounded cache of recently listed names provides it, also
//! after the entry was removed.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;

use crate::cache::listing::DOTS;
use crate::ledger::{Kind, Ledger};

/// Size of the cache in bytes: about 130,000 names of 20 bytes.
const CAPACITY: usize = 4 << 20;

/// The position after the entry `name`: 62 bits of FNV-1a. NFS clients keep positions, so the function must not change.
pub(super) fn position_after(name: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = name.iter().fold(0xcbf2_9ce4_8422_2325, step);
    (hash & (u64::MAX >> 2)) + DOTS + 1
}

/// The names of one page with their positions.
#[derive(Default)]
pub(super) struct PageIndex {
    /// The position after each name.
    pub(super) positions: Vec<u64>,
    /// Offset in `text` at which each name ends.
    ends: Vec<u32>,
    text: Vec<u8>,
}

impl PageIndex {
    pub(super) fn find(&self, position: u64) -> Option<usize> {
        self.positions.iter().position(|cached| *cached == position)
    }

    fn name(&self, index: usize) -> Bytes {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        Bytes::copy_from_slice(&self.text[start as usize..self.ends[index] as usize])
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.positions.capacity() * 12 + self.text.capacity()
    }
}

/// The cache from positions to names, shared by all handles of a mount. The oldest page is evicted first.
#[derive(Default)]
pub(crate) struct Positions(RwLock<PageQueue>);

#[derive(Default)]
struct PageQueue {
    pages: VecDeque<Arc<PageIndex>>,
    bytes: usize,
}

/// The record of a page.
#[derive(Clone, PartialEq, Message)]
struct PageRecord {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    names: Vec<Bytes>,
}

impl Positions {
    /// Passes the cache to the next server, so that a listing continues after an entry that was removed.
    pub(crate) fn save(&self, ledger: &Ledger) {
        for (id, page) in (0..).zip(self.0.read().pages.iter().rev()) {
            ledger.put(Kind::Listing, id, || PageRecord {
                names: (0..page.ends.len()).map(|index| page.name(index)).collect(),
            });
        }
    }

    pub(crate) fn restore(&self, ledger: &Ledger) {
        for (id, page) in ledger.all::<PageRecord>(Kind::Listing) {
            self.add(page.names.iter().map(|name| &name[..]));
            ledger.remove(Kind::Listing, id);
        }
    }

    /// Computes and caches the positions of a page.
    pub(super) fn add<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> Arc<PageIndex> {
        let mut page = PageIndex::default();
        for name in names {
            page.positions.push(position_after(name));
            page.text.extend_from_slice(name);
            page.ends.push(page.text.len() as u32);
        }
        page.text.shrink_to_fit();
        let page = Arc::new(page);
        let mut cached = self.0.write();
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
        let cached = self.0.read();
        cached
            .pages
            .iter()
            .find_map(|page| Some(page.name(page.find(position)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_names_are_evicted() {
        let positions = Positions::default();
        positions.add([&b"first"[..], b"old"].into_iter());
        let cached = || positions.name_before(position_after(b"old"));
        assert_eq!(cached().as_deref(), Some(&b"old"[..]));
        for _ in 0..CAPACITY / 1024 {
            positions.add([&[0; 1024][..]].into_iter());
        }
        assert_eq!(cached(), None);
    }
}
