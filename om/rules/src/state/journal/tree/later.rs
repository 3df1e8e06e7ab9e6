//! The changes that have followed the rename or deletion of a directory, as far as they concern its tree.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use ozone_proto::journal::{JournalEntry, JournalKind, JournalOperation};
use ozone_proto::namespace::BucketRow;

use crate::error::Result;
use crate::state::journal;
use crate::store::rows::Rows;

/// Most entries that one request reads.
const MAX_READ: usize = 250_000;
/// Most names and places that it remembers.
const MAX_REMEMBERED: usize = 100_000;
const PAGE: usize = 4096;

/// The first change of a name.
pub(super) struct Change {
    pub index: u64,
    /// The inode that had the name until then.
    pub former: Option<Box<JournalEntry>>,
}

#[derive(Default)]
pub(super) struct Later {
    /// By directory and name.
    changes: BTreeMap<u64, BTreeMap<Vec<u8>, Change>>,
    /// The paths at which the parts of the tree may be. They only keep other changes out of memory.
    places: BTreeSet<Vec<u8>>,
    names: usize,
    work: usize,
    pub is_complete: bool,
}

/// Describes the inode that `entry` has replaced. Readers learn only of the newer content, so this counts as unfinished.
pub(super) fn replaced(entry: &JournalEntry) -> JournalEntry {
    JournalEntry {
        kind: entry.replaced_kind,
        object_id: entry.replaced_id,
        is_unfinished: entry.replaced_kind() == JournalKind::File,
        ..JournalEntry::default()
    }
}

/// Keeps only the fields about the inode of `entry`.
fn inode(entry: &JournalEntry) -> JournalEntry {
    JournalEntry {
        kind: entry.kind,
        object_id: entry.object_id,
        is_implied: entry.is_implied,
        is_unfinished: entry.is_unfinished,
        size: entry.size,
        etag: entry.etag.clone(),
        ..JournalEntry::default()
    }
}

impl Later {
    pub(super) fn read(
        rows: &impl Rows,
        bucket: &BucketRow,
        change: &JournalEntry,
    ) -> Result<Self> {
        let mut later = Self::default();
        let is_rename = change.operation() == JournalOperation::Rename;
        if is_rename {
            later.places.insert(change.new_path.to_vec());
        }
        if !is_rename || change.is_exchange {
            later.places.insert(change.path.to_vec());
        }
        let mut after = change.position;
        loop {
            let page = journal::read(rows, bucket, after, PAGE)?;
            for entry in &page.entries {
                if later.work > MAX_READ || later.names + later.places.len() > MAX_REMEMBERED {
                    return Ok(later);
                }
                later.add(entry);
            }
            if page.has_gap || page.is_at_end || page.entries.is_empty() {
                later.is_complete = !page.has_gap;
                return Ok(later);
            }
            after = Some(page.next);
        }
    }

    pub(super) fn first(&self, directory: u64, name: &[u8]) -> Option<&Change> {
        self.changes.get(&directory)?.get(name)
    }

    pub(super) fn next_name(&self, directory: u64, after: &[u8]) -> Option<&[u8]> {
        let names = self.changes.get(&directory)?;
        let mut rest = names.range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded));
        rest.next().map(|(name, _)| name.as_slice())
    }

    fn add(&mut self, entry: &JournalEntry) {
        use JournalOperation::{Create, Delete, Link, Rename, Undelete, Write};
        self.work += 1;
        let own = || Some(inode(entry));
        let before = || (entry.replaced_id != 0).then(|| replaced(entry));
        let at = (entry.parent_id, &entry.path[..]);
        match entry.operation() {
            Create | Link | Undelete | Write => self.note(entry, at, before),
            Delete => self.note(entry, at, own),
            Rename => {
                self.note(entry, at, own);
                // The other entry of an exchange knows more about that name.
                if !entry.is_exchange {
                    self.note(entry, (entry.new_parent_id, &entry.new_path[..]), before);
                }
                if entry.kind() == JournalKind::Directory {
                    self.follow(entry);
                }
            }
            _ => {}
        }
    }

    fn is_inside(&self, path: &[u8]) -> bool {
        let mut slashes = (0..path.len()).filter(|at| path[*at] == b'/');
        slashes.any(|at| self.places.contains(&path[..at]))
    }

    fn note(
        &mut self,
        entry: &JournalEntry,
        (directory, path): (u64, &[u8]),
        former: impl FnOnce() -> Option<JournalEntry>,
    ) {
        if !self.is_inside(path) && !entry.is_shortened {
            return;
        }
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or(path);
        let names = self.changes.entry(directory).or_default();
        if !names.contains_key(name) {
            let index = entry.position.unwrap_or_default().index;
            let former = former().map(Box::new);
            names.insert(name.to_vec(), Change { index, former });
            self.names += 1;
        }
    }

    /// Moves the places with a renamed directory.
    fn follow(&mut self, rename: &JournalEntry) {
        let (from, to) = (&rename.path[..], &rename.new_path[..]);
        let prefix = [from, b"/"].concat();
        let below = self.places.range(prefix.clone()..);
        let below = below.take_while(|it| it.starts_with(&prefix));
        let moved: Vec<_> = below.chain(self.places.get(from)).cloned().collect();
        self.work += moved.len();
        for place in moved {
            self.places.insert([to, &place[from.len()..]].concat());
            // An exchange has two entries, and the second must not move the places of the first back.
            if !rename.is_exchange {
                self.places.remove(&place);
            }
        }
        if (self.is_inside(from) || rename.is_shortened) && !self.is_inside(to) {
            self.places.insert(to.to_vec());
        }
    }
}
