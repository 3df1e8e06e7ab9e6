//! The entries of one directory, merged from the tables of directories and files.

use ozone_kv::{Encoded, Keys, Table};
use ozone_om_schema::ChildKey;
use ozone_proto::namespace::{DirRef, InodeRow};

use crate::error::Result;
use crate::state::namespace::{self, Slot, StoredInode};
use crate::store::rows::Rows;
use crate::tables;

/// The order of the entries of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// By name, as in the tables: `a/`, `a.b`.
    Name,
    /// As in S3, where a directory sorts as its name followed by a slash: `a.b`, `a/`. The keys of a
    /// [`TreeCursor`](super::TreeCursor) then have escapes.
    Key,
}

/// A name and its inode.
pub(super) type Entry = (Vec<u8>, StoredInode);

/// Rows of one table, page by page.
struct Pages {
    table: Table<ChildKey, InodeRow>,
    /// The keys that are not read yet.
    rest: Keys<ChildKey>,
    page: std::vec::IntoIter<(ChildKey, Encoded<InodeRow>)>,
    size: usize,
    done: bool,
}

impl Pages {
    /// The name of the next row.
    fn peek(&mut self, rows: &dyn Rows) -> Result<Option<&[u8]>> {
        if self.page.as_slice().is_empty() && !self.done {
            let page = self.table.scan_encoded(rows, &self.rest, self.size)?;
            self.done = page.len() < self.size;
            if let Some((last, _)) = page.last() {
                self.rest.advance(last);
            }
            self.page = page.into_iter();
        }
        Ok(self.page.as_slice().first().map(|(key, _)| key.name()))
    }
}

/// A cursor over the entries of a directory. It decodes a row only when it reaches it.
pub(crate) struct DirectoryCursor<'a> {
    rows: &'a dyn Rows,
    order: Order,
    directories: Pages,
    files: Pages,
    /// Stack of directories that were read but may sort after later rows. Each name is a prefix of the next.
    deferred: Vec<(ChildKey, InodeRow)>,
}

impl<'a> DirectoryCursor<'a> {
    /// Starts after `name`, in the order of names. Reads `scan` rows of a table at a time.
    pub(crate) fn after(rows: &'a dyn Rows, dir: &DirRef, name: &[u8], scan: usize) -> Self {
        let pages = |table| Pages {
            table,
            rest: ChildKey::in_directory(dir).after_name(name),
            page: Vec::new().into_iter(),
            size: scan,
            done: false,
        };
        Self {
            rows,
            order: Order::Name,
            directories: pages(tables::DIRECTORY),
            files: pages(tables::FILE),
            deferred: Vec::new(),
        }
    }

    /// Starts at the entry that is or contains the relative key `from`, or else at the next one.
    pub(super) fn at(
        rows: &'a dyn Rows,
        dir: &DirRef,
        order: Order,
        from: &[u8],
        scan: usize,
    ) -> Result<Self> {
        let start = match (from.iter().position(|byte| *byte == b'/'), order) {
            (None, _) => from,
            (Some(slash), Order::Name) => &from[..slash],
            (Some(slash), Order::Key) => &from[..=slash],
        };
        let mut cursor = Self::after(rows, dir, &before(start).unwrap_or_default(), scan);
        cursor.order = order;
        // The scans start slightly early.
        for pages in [&mut cursor.directories, &mut cursor.files] {
            while pages.peek(rows)?.is_some_and(|name| name < start) {
                pages.page.next();
            }
        }
        // These directories precede `start` in the table, but not in key order: for `a-b/`, they are `a` and `a-b`.
        for length in (1..start.len()).filter(|at| order == Order::Key && start[*at] <= b'/') {
            let key = ChildKey::of(dir, &start[..length]);
            let row = tables::DIRECTORY.get(rows, &key)?;
            cursor.deferred.extend(row.map(|row| (key, row)));
        }
        Ok(cursor)
    }

    /// Returns the next entry. A hard link yields the inode that it names.
    pub(crate) fn next_entry(&mut self) -> Result<Option<Entry>> {
        loop {
            let directory = self.directories.peek(self.rows)?;
            let next = directory
                .into_iter()
                .chain(self.files.peek(self.rows)?)
                .min();
            let is_due = |key: &ChildKey| next.is_none_or(|name| !overtakes(name, key.name()));
            if let Some((key, row)) = self.deferred.pop_if(|(key, _)| is_due(key)) {
                return Ok(Some(directory_entry(key, row)));
            }
            let is_directory = next == directory;
            let pages = match is_directory {
                true => &mut self.directories,
                false => &mut self.files,
            };
            let Some((key, value)) = pages.page.next() else {
                return Ok(None);
            };
            let row = pages.table.decode(&value)?;
            match (is_directory, self.order) {
                (true, Order::Key) => self.deferred.push((key, row)),
                (true, Order::Name) => return Ok(Some(directory_entry(key, row))),
                (false, _) => {
                    let name = key.name().to_vec();
                    return Ok(Some((name, namespace::follow(&self.rows, key, row)?)));
                }
            }
        }
    }
}

fn directory_entry(key: ChildKey, row: InodeRow) -> Entry {
    let (name, slot) = (key.name().to_vec(), Slot::Directory(key));
    (name, StoredInode { slot, row })
}

/// Returns an exclusive start key just below `name`, or `None` if `name` is empty.
pub(crate) fn before(name: &[u8]) -> Option<Vec<u8>> {
    let (last, head) = name.split_last()?;
    // Assumes that no name has a longer run of 0xff bytes.
    let tail = [u8::MAX; 16];
    Some(match last {
        0 => head.to_vec(),
        last => [head, &[last - 1], &tail].concat(),
    })
}

/// Returns whether the entry `later` precedes the directory `earlier` in key order, although its name is greater.
fn overtakes(later: &[u8], earlier: &[u8]) -> bool {
    let rest = later.strip_prefix(earlier);
    rest.and_then(<[u8]>::first)
        .is_some_and(|next| *next < b'/')
}
