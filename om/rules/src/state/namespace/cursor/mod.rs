//! Cursors over the tree of a filesystem-optimized bucket. `docs/design/metadata.md` names the walks that need
//! another algorithm.

mod directory;
#[cfg(test)]
mod tests;
mod text;

use ozone_common::escape;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeRow};

use self::directory::Entry;
pub use self::directory::Order;
pub(crate) use self::directory::{DirectoryCursor, before};
use self::text::TextCursor;
use crate::error::Result;
use crate::store::rows::Rows;

/// Maximum number of rows per scan.
const MAX_SCAN: usize = 256;
/// Number of directory levels that keep their prefetched entries during a descent. Deeper levels read them again.
const PREFETCH_LEVELS: usize = 32;

/// A depth-first walk that can resume at any key. The caller chooses the directories to enter. The stack is explicit, so
/// a deep tree cannot overflow the call stack.
pub struct TreeCursor<'a> {
    rows: &'a dyn Rows,
    order: Order,
    scan: usize,
    key: Vec<u8>,
    /// The caller wants only the keys with this beginning, and the directories that lead to them.
    prefix: &'a [u8],
    level: Level<'a>,
    above: Vec<Level<'a>>,
}

/// A directory that is being walked.
struct Level<'a> {
    dir: DirRef,
    /// Length of the directory's key, including the trailing `/`; 0 for the root.
    length: usize,
    /// The relative key at which `entries` starts.
    from: Vec<u8>,
    entries: Option<Entries<'a>>,
}

enum Entries<'a> {
    ByName(Box<DirectoryCursor<'a>>),
    ByKey(Box<TextCursor<'a>>),
    /// The one entry that leads to the prefix, until it is taken.
    Only(Box<Option<Entry>>),
}

impl Level<'_> {
    fn new(dir: DirRef, key: &[u8], from: &[u8]) -> Self {
        Self {
            dir,
            length: key.len(),
            from: from.strip_prefix(key).unwrap_or_default().to_vec(),
            entries: None,
        }
    }
}

/// Returns the part of a relative key before its first slash.
fn first_directory(key: &[u8]) -> Option<&[u8]> {
    Some(&key[..key.iter().position(|it| *it == b'/')?])
}

/// Returns the entry of `dir` whose escaped name is `text`, unless the relative key `from` follows all keys below it.
fn look_up(rows: &dyn Rows, dir: &DirRef, text: &[u8], from: &[u8]) -> Result<Option<Entry>> {
    if from >= [text, &[b'/' + 1]].concat().as_slice() {
        return Ok(None);
    }
    let name = escape::from_text(text).to_vec();
    Ok(super::child(&rows, dir, &name)?.map(|found| (name, found)))
}

impl<'a> TreeCursor<'a> {
    /// Starts at the entry of `root` that is or contains the key `from`, or else at the next one. Reads at most `scan`
    /// rows of a table at a time.
    pub fn new(rows: &'a dyn Rows, root: DirRef, order: Order, from: &[u8], scan: usize) -> Self {
        Self {
            rows,
            order,
            scan: scan.clamp(1, MAX_SCAN),
            key: Vec::new(),
            prefix: b"",
            level: Level::new(root, b"", from),
            above: Vec::new(),
        }
    }

    /// Lets a walk in the order of keys look up the directories of `prefix`, instead of reading their siblings.
    pub fn within(self, prefix: &'a [u8]) -> Self {
        Self { prefix, ..self }
    }

    /// The current directory.
    pub fn dir(&self) -> DirRef {
        self.level.dir
    }

    /// The key of the last entry, or of the current directory once that has ended. A directory has a trailing `/`.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns the name and the row of the next entry of the current directory.
    pub(crate) fn next_entry(&mut self) -> Result<Option<(Vec<u8>, InodeRow)>> {
        let (rows, dir, from, scan) = (self.rows, &self.level.dir, &self.level.from, self.scan);
        let entries = match (&mut self.level.entries, self.order) {
            (Some(entries), _) => entries,
            (unread, Order::Name) => {
                let cursor = DirectoryCursor::at(rows, dir, Order::Name, from, scan)?;
                unread.insert(Entries::ByName(Box::new(cursor)))
            }
            (unread, Order::Key) => {
                let rest = self.prefix.strip_prefix(&self.key[..self.level.length]);
                unread.insert(match rest.and_then(first_directory) {
                    Some(text) => Entries::Only(Box::new(look_up(rows, dir, text, from)?)),
                    None => Entries::ByKey(Box::new(TextCursor::at(rows, dir, from, scan)?)),
                })
            }
        };
        let entry = match entries {
            Entries::ByName(cursor) => cursor.next_entry()?,
            Entries::ByKey(cursor) => cursor.next_entry()?,
            Entries::Only(entry) => entry.take(),
        };
        self.key.truncate(self.level.length);
        Ok(entry.map(|(name, found)| {
            match self.order {
                Order::Name => self.key.extend_from_slice(&name),
                Order::Key => self
                    .key
                    .extend_from_slice(escape::to_text(&name).as_bytes()),
            }
            self.key.extend(super::is_dir(&found.row).then_some(b'/'));
            (name, found.row)
        }))
    }

    /// Like [`Self::next_entry`], but ascends at the end of a directory. Returns `None` at the end of the root.
    pub fn next_in_tree(&mut self) -> Result<Option<(Vec<u8>, InodeRow)>> {
        loop {
            let entry = self.next_entry()?;
            if entry.is_some() || !self.ascend() {
                return Ok(entry);
            }
        }
    }

    /// Enters the last entry, which is the directory `id`. Skips to the key `from` if that lies inside.
    pub fn descend(&mut self, id: ObjectId, from: &[u8]) {
        let below = Level::new(self.level.dir.with_parent(id), &self.key, from);
        let mut level = std::mem::replace(&mut self.level, below);
        if self.above.len() >= PREFETCH_LEVELS {
            let name = &self.key[level.length..self.key.len() - 1];
            // The least key that follows the directory and all its entries.
            level.from = match self.order {
                Order::Name => [name, &[0]].concat(),
                Order::Key => [name, &[b'/' + 1]].concat(),
            };
            level.entries = None;
        }
        self.above.push(level);
    }

    /// Continues in the parent of the current directory. Returns false in the root.
    pub(crate) fn ascend(&mut self) -> bool {
        self.above.pop().map(|level| self.level = level).is_some()
    }
}
