//! The entries of one directory in S3's key order, where a directory sorts as its name followed by a slash.

use ozone_kv::{Encoded, Keys, Table};
use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_tables::ChildKey;

use crate::error::Result;
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of rows per scan.
const PAGE: usize = 256;

/// A cursor over the entries of a directory.
pub struct Entries<'a, R: Rows> {
    rows: &'a R,
    dir: DirRef,
    files: Pages,
    directories: Pages,
    /// Stack of directories that were read but may sort after later rows. Each name is a prefix of the next.
    deferred: Vec<(Vec<u8>, InodeRow)>,
    file: Option<(Vec<u8>, InodeRow)>,
    directory: Option<(Vec<u8>, InodeRow)>,
}

type Entry = (ChildKey, Encoded<InodeRow>);

/// Rows of one table, page by page.
struct Pages {
    table: Table<ChildKey, InodeRow>,
    /// The keys that are not read yet.
    rest: Keys<ChildKey>,
    page: std::iter::Peekable<std::vec::IntoIter<Entry>>,
    size: usize,
    done: bool,
}

impl Pages {
    fn new(
        table: Table<ChildKey, InodeRow>,
        dir: &DirRef,
        after: Option<Vec<u8>>,
        size: usize,
    ) -> Self {
        Self {
            table,
            rest: ChildKey::in_directory(dir).after_name(&after.unwrap_or_default()),
            page: Vec::new().into_iter().peekable(),
            size: size.clamp(2, PAGE),
            done: false,
        }
    }

    fn next(&mut self, rows: &impl Rows) -> Result<Option<Entry>> {
        self.fill(rows)?;
        Ok(self.page.next())
    }

    /// The name of the next row.
    fn peek(&mut self, rows: &impl Rows) -> Result<Option<&[u8]>> {
        self.fill(rows)?;
        let next = self.page.peek();
        Ok(next.map(|(key, _)| key.name()))
    }

    fn fill(&mut self, rows: &impl Rows) -> Result<()> {
        if self.page.peek().is_some() || self.done {
            return Ok(());
        }
        let page = self.table.scan_encoded(rows, &self.rest, self.size)?;
        self.done = page.len() < self.size;
        if let Some((last, _)) = page.last() {
            self.rest.advance(last);
        }
        self.page = page.into_iter().peekable();
        Ok(())
    }
}

/// Returns an exclusive start key just below `name`, or `None` if `name` is empty.
pub fn before(name: &[u8]) -> Option<Vec<u8>> {
    let (last, head) = name.split_last()?;
    // Assumes that no name has a longer run of 0xff bytes.
    let tail = [u8::MAX; 16];
    Some(match last {
        0 => head.to_vec(),
        last => [head, &[last - 1], &tail].concat(),
    })
}

/// Returns whether the directory `later` precedes `earlier` in key order, although it follows it in the table.
fn overtakes(later: &[u8], earlier: &[u8]) -> bool {
    let rest = later.strip_prefix(earlier);
    rest.and_then(<[u8]>::first)
        .is_some_and(|next| *next < b'/')
}

impl<'a, R: Rows> Entries<'a, R> {
    /// Starts at the first entry whose relative key is at least `from`, or is a directory that contains `from`. `size`
    /// is the expected number of entries.
    pub fn from(rows: &'a R, dir: &DirRef, from: &[u8], size: usize) -> Result<Self> {
        let name = from.split(|byte| *byte == b'/').next().unwrap_or_default();
        let mut entries = Self {
            rows,
            dir: *dir,
            files: Pages::new(tables::FILE, dir, before(from), size),
            directories: Pages::new(tables::DIRECTORY, dir, before(name), size),
            deferred: Vec::new(),
            file: None,
            directory: None,
        };
        entries.defer_prefixes(name)?;
        entries.file = entries.read_file()?;
        entries.directory = entries.read_directory()?;
        // The scans start slightly early, so skip the entries before `from`.
        while let Some((key, _)) = entries.peek() {
            let behind = match key.last() {
                Some(b'/') => !from.starts_with(key) && key < from,
                _ => key < from,
            };
            if !behind {
                break;
            }
            entries.take()?;
        }
        Ok(entries)
    }

    /// Loads the directories that precede `name` in the table but follow it in key order.
    fn defer_prefixes(&mut self, name: &[u8]) -> Result<()> {
        for length in 1..name.len() {
            let (shorter, rest) = name.split_at(length);
            if rest[0] >= b'/' {
                continue;
            }
            let key = ChildKey::of(&self.dir, shorter);
            if let Some(row) = tables::DIRECTORY.get(self.rows, &key)? {
                self.deferred.push((shorter.to_vec(), row));
            }
        }
        Ok(())
    }

    /// Returns the key and row of the next entry.
    pub fn take(&mut self) -> Result<Option<(Vec<u8>, InodeRow)>> {
        let first_is_file = match (&self.file, &self.directory) {
            (None, None) => return Ok(None),
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (Some(file), Some(directory)) => file.0 < directory.0,
        };
        Ok(if first_is_file {
            let next = self.read_file()?;
            std::mem::replace(&mut self.file, next)
        } else {
            let next = self.read_directory()?;
            std::mem::replace(&mut self.directory, next)
        })
    }

    fn peek(&self) -> Option<(&[u8], &InodeRow)> {
        let first = match (&self.file, &self.directory) {
            (Some(file), Some(directory)) if file.0 < directory.0 => file,
            (Some(file), None) => file,
            (_, directory) => directory.as_ref()?,
        };
        Some((&first.0, &first.1))
    }

    fn read_file(&mut self) -> Result<Option<(Vec<u8>, InodeRow)>> {
        let Some((key, value)) = self.files.next(self.rows)? else {
            return Ok(None);
        };
        let row = tables::FILE.decode(&value)?;
        let name = key.name().to_vec();
        let found = namespace::follow(self.rows, key, row)?;
        Ok(Some((name, found.row)))
    }

    /// The next directory in the order of keys, with its slash.
    fn read_directory(&mut self) -> Result<Option<(Vec<u8>, InodeRow)>> {
        loop {
            let next = self.directories.peek(self.rows)?;
            let waits = match (self.deferred.last(), next) {
                (Some((deferred, _)), Some(name)) => overtakes(name, deferred),
                (Some(_), None) => false,
                (None, Some(_)) => true,
                (None, None) => return Ok(None),
            };
            if !waits {
                return Ok(self.deferred.pop().map(|(mut name, row)| {
                    name.push(b'/');
                    (name, row)
                }));
            }
            if let Some((key, value)) = self.directories.next(self.rows)? {
                let name = key.name().to_vec();
                self.deferred
                    .push((name, tables::DIRECTORY.decode(&value)?));
            }
        }
    }
}
