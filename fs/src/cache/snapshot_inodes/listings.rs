//! The listed files of directories in snapshots. They answer lookups, and give the order for the read-ahead across files.
//!
//! A directory may be known only in part, so a name that is missing here may exist. Subdirectories are left out: in an
//! object store, their numbers last only as long as the kernel knows them.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use crate::cache::listing::{ENTRIES_PER_MISS, PAGE, entries_to_list};
use crate::wire::{self, DirRef, InodeKind};

/// A directory is forgotten this long after its first use, because the rights to its bucket can change.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// One file of a listing.
#[derive(Clone)]
pub(crate) struct Listed {
    pub(crate) object: u64,
    /// See [`Node`](super::Node).
    encoded: Bytes,
}

impl Listed {
    pub(crate) fn found(&self) -> wire::Inode {
        // Cannot fail: `Listings::insert` has encoded it.
        wire::Inode::decode(&*self.encoded).unwrap_or_default()
    }
}

#[derive(Default)]
struct Directory {
    files: BTreeMap<Box<[u8]>, Listed>,
    /// Lookups that have gone to the OM.
    misses: u32,
    /// Lookups that `files` has answered since the last page.
    hits: u32,
    /// Monotonic.
    since: Duration,
    /// Its key in [`Listings::by_use`].
    used: u64,
}

/// The bucket, the snapshot and the directory.
type Key = (u64, u64, u64);

fn key(dir: &DirRef) -> Key {
    (dir.bucket_id, dir.snapshot, dir.parent_id)
}

pub(crate) struct Listings {
    /// Maximum number of directories and files together.
    limit: usize,
    count: usize,
    directories: HashMap<Key, Directory>,
    /// Least recently used first.
    by_use: BTreeMap<u64, Key>,
}

impl Listings {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            count: 0,
            directories: HashMap::new(),
            by_use: BTreeMap::new(),
        }
    }

    /// Adds the files among the `entries` of a directory.
    pub(crate) fn insert(&mut self, dir: &DirRef, entries: &[wire::Inode], now: Duration) {
        let entries = &entries[..entries.len().min(self.limit)];
        let directory = self.enter(key(dir), entries.len(), now);
        let before = directory.files.len();
        for entry in entries {
            if let Some((location, row)) = entry.r#ref.as_ref().zip(entry.row.as_ref())
                && row.kind() != InodeKind::Directory
            {
                let listed = Listed {
                    object: row.object_id,
                    encoded: entry.encode_to_vec().into(),
                };
                directory.files.insert(location.name[..].into(), listed);
            }
        }
        directory.hits = 0;
        self.count += directory.files.len() - before;
    }

    /// Answers a lookup, if the name is known.
    pub(crate) fn find(&mut self, dir: &DirRef, name: &[u8], now: Duration) -> Option<Listed> {
        self.directories.get(&key(dir))?;
        let directory = self.enter(key(dir), 0, now);
        let found = directory.files.get(name)?.clone();
        directory.hits = directory.hits.saturating_add(1);
        Some(found)
    }

    /// Counts a file that the OM has found in the directory. Returns how many entries after it are worth listing.
    pub(crate) fn count_miss(&mut self, dir: &DirRef, now: Duration) -> Option<u32> {
        let directory = self.enter(key(dir), 0, now);
        directory.misses = directory.misses.saturating_add(1);
        // The last page has saved as much as the next one costs.
        match std::mem::take(&mut directory.hits) >= PAGE / ENTRIES_PER_MISS {
            true => Some(PAGE),
            false => entries_to_list(directory.misses),
        }
    }

    /// Returns up to `limit` known files after `name`.
    pub(crate) fn following(&self, dir: &DirRef, name: &[u8], limit: usize) -> Vec<Listed> {
        let after = (Bound::Excluded(name), Bound::Unbounded);
        let directory = self.directories.get(&key(dir)).into_iter();
        let files = directory.flat_map(|it| it.files.range::<[u8], _>(after));
        files.take(limit).map(|(_, it)| it.clone()).collect()
    }

    /// Marks a directory as used, and makes room for it and so many further files. Its own files go last.
    fn enter(&mut self, key: Key, room: usize, now: Duration) -> &mut Directory {
        let mut directory = self.remove(key).filter(|it| now < it.since + MAX_AGE);
        let own = directory.as_ref().map_or(0, |it| it.files.len());
        while self.count + own + room >= self.limit
            && let Some(oldest) = self.by_use.values().next().copied()
        {
            self.remove(oldest);
        }
        let mut directory = directory.take().unwrap_or(Directory {
            since: now,
            ..Directory::default()
        });
        if room > 0 && own + room > self.limit {
            directory.files.clear();
        }
        directory.used = self.by_use.last_key_value().map_or(0, |it| it.0 + 1);
        self.by_use.insert(directory.used, key);
        self.count += 1 + directory.files.len();
        self.directories.entry(key).or_insert(directory)
    }

    fn remove(&mut self, key: Key) -> Option<Directory> {
        let directory = self.directories.remove(&key)?;
        self.by_use.remove(&directory.used);
        self.count -= 1 + directory.files.len();
        Some(directory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{InodeRef, InodeRow};

    const NOW: Duration = Duration::ZERO;

    fn dir(snapshot: u64) -> DirRef {
        DirRef {
            snapshot,
            ..DirRef::default()
        }
    }

    fn files(names: &str) -> Vec<wire::Inode> {
        let file = |name: u8| wire::Inode {
            r#ref: Some(InodeRef {
                name: vec![name].into(),
                ..InodeRef::default()
            }),
            row: Some(InodeRow {
                object_id: name.into(),
                kind: InodeKind::File.into(),
                ..InodeRow::default()
            }),
            ..wire::Inode::default()
        };
        names.bytes().map(file).collect()
    }

    fn known(listings: &Listings, snapshot: u64) -> String {
        let all = listings.following(&dir(snapshot), b"", usize::MAX);
        all.iter().map(|it| char::from(it.object as u8)).collect()
    }

    #[test]
    fn the_directory_that_was_used_longest_ago_makes_room() {
        let mut listings = Listings::new(9);
        listings.insert(&dir(1), &files("abc"), NOW);
        listings.insert(&dir(2), &files("abd"), NOW);
        assert!(listings.find(&dir(1), b"d", NOW).is_none());
        listings.insert(&dir(3), &files("xy"), NOW);
        assert_eq!([1, 2, 3].map(|it| known(&listings, it)), ["abc", "", "xy"]);
    }

    #[test]
    fn a_directory_beyond_the_limit_keeps_its_last_page() {
        let mut listings = Listings::new(6);
        for page in ["abc", "def", "ghi"] {
            listings.insert(&dir(1), &files(page), NOW);
        }
        assert_eq!((known(&listings, 1), listings.count), ("ghi".into(), 4));
    }

    #[test]
    fn an_old_listing_answers_no_lookup() {
        let mut listings = Listings::new(9);
        listings.insert(&dir(1), &files("a"), NOW);
        assert!(listings.find(&dir(1), b"a", MAX_AGE / 2).is_some());
        assert!(listings.find(&dir(1), b"a", MAX_AGE).is_none());
    }
}
