//! Maps and sets that spend about one bit on each container id, because ids are mostly consecutive.

use std::collections::BTreeMap;

use ozone_common::ids::ContainerId;

const PAGE_IDS: u64 = u128::BITS as u64;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Page<T> {
    present: u128,
    /// One for each bit in `present`, lowest first.
    values: Vec<T>,
}

impl<T> Page<T> {
    /// Returns the position of a value, or else where it belongs.
    fn find(&self, bit: u128) -> Result<usize, usize> {
        let position = (self.present & (bit - 1)).count_ones() as usize;
        match self.present & bit {
            0 => Err(position),
            _ => Ok(position),
        }
    }
}

/// Returns the number of an id's page, and its bit there.
fn locate(id: ContainerId) -> (u64, u128) {
    (id.get() / PAGE_IDS, 1 << (id.get() % PAGE_IDS))
}

/// An ordered map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct IdMap<T> {
    /// No page is empty.
    pages: BTreeMap<u64, Page<T>>,
    len: usize,
}

pub(crate) type IdSet = IdMap<()>;

impl<T> IdMap<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn contains(&self, id: ContainerId) -> bool {
        self.get(id).is_some()
    }

    pub(crate) fn get(&self, id: ContainerId) -> Option<&T> {
        let (number, bit) = locate(id);
        let page = self.pages.get(&number)?;
        page.values.get(page.find(bit).ok()?)
    }

    pub(crate) fn insert(&mut self, id: ContainerId, value: T) {
        let (number, bit) = locate(id);
        let page = self.pages.entry(number).or_insert_with(|| Page {
            present: 0,
            values: Vec::new(),
        });
        match page.find(bit) {
            Ok(position) => page.values[position] = value,
            Err(position) => {
                page.values.insert(position, value);
                page.present |= bit;
                self.len += 1;
            }
        }
    }

    pub(crate) fn remove(&mut self, id: ContainerId) -> Option<T> {
        let (number, bit) = locate(id);
        let page = self.pages.get_mut(&number)?;
        let position = page.find(bit).ok()?;
        let value = page.values.remove(position);
        page.present &= !bit;
        if page.present == 0 {
            self.pages.remove(&number);
        }
        self.len -= 1;
        Some(value)
    }

    /// Returns the entries from `first` on.
    pub(crate) fn iter_from(&self, first: ContainerId) -> impl Iterator<Item = (ContainerId, &T)> {
        let pages = self.pages.range(locate(first).0..);
        let entries = pages.flat_map(|(number, page)| {
            let mut rest = page.present;
            page.values.iter().map(move |value| {
                let id = number * PAGE_IDS + u64::from(rest.trailing_zeros());
                rest &= rest - 1;
                (ContainerId(id), value)
            })
        });
        entries.skip_while(move |(id, _)| *id < first)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = ContainerId> {
        self.iter_from(ContainerId(0)).map(|(id, _)| id)
    }
}

impl IdSet {
    /// Removes and returns the lowest ids.
    pub(crate) fn take(&mut self, limit: usize) -> Vec<ContainerId> {
        let taken: Vec<_> = self.ids().take(limit).collect();
        for id in &taken {
            self.remove(*id);
        }
        taken
    }
}

impl Extend<ContainerId> for IdSet {
    fn extend<I: IntoIterator<Item = ContainerId>>(&mut self, ids: I) {
        ids.into_iter().for_each(|id| self.insert(id, ()));
    }
}

impl FromIterator<ContainerId> for IdSet {
    fn from_iter<I: IntoIterator<Item = ContainerId>>(ids: I) -> Self {
        let mut set = Self::default();
        set.extend(ids);
        set
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::rng::{Rng, SeededRng};

    use super::*;

    #[test]
    fn it_agrees_with_an_ordinary_map() {
        let (rng, mut map, mut plain) = (SeededRng::new(1), IdMap::default(), BTreeMap::new());
        for step in 0..3000 {
            let id = ContainerId(rng.below(300).wrapping_sub(2));
            if rng.below(2) == 0 {
                map.insert(id, step);
                plain.insert(id, step);
            } else {
                assert_eq!(map.remove(id), plain.remove(&id));
            }
            assert_eq!((map.get(id), map.len()), (plain.get(&id), plain.len()));
            let expected = plain.range(id..).map(|(id, value)| (*id, value));
            assert!(map.iter_from(id).eq(expected));
        }
    }
}
