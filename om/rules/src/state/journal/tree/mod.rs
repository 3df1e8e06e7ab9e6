//! The names that were below a directory when it was renamed or deleted (docs/design/metadata.md).
//!
//! The journal has one entry for such a change, but S3 has an event for each key. The walk finds the directories by their ids,
//! wherever they are now. A name that has changed since is described by its first later change.

mod later;
pub mod purged;

use ozone_om_schema::BucketJournalKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::journal::{JournalEntry, JournalKind, JournalOperation, JournalPosition};
use ozone_proto::namespace::{BucketRow, DirRef, InodeRow};

use self::later::Later;
use super::write::describe;
use crate::error::{Result, refuse};
use crate::state::namespace::cursor::DirectoryCursor;
use crate::state::namespace::{self, paths};
use crate::state::unfinished::is_unfinished;
use crate::store::rows::Rows;
use crate::tables;

/// Rows read at a time, in the first levels of the tree. Deeper levels read one.
const SCAN: usize = 128;
const PREFETCH_LEVELS: usize = 32;

/// A directory that is being walked.
struct Level<'a> {
    /// The description of the directory.
    own: JournalEntry,
    /// The relative path, with a trailing slash unless it is empty.
    path: Vec<u8>,
    /// The names up to this one are done.
    last: Vec<u8>,
    cursor: DirectoryCursor<'a>,
    /// The next name that the directory has now.
    present: Option<(Vec<u8>, InodeRow)>,
    has_purged: bool,
}

/// The names below the directory of one entry, in the order of names, each directory after its content.
pub struct Tree<'a, R> {
    source: Source<'a, R>,
    levels: Vec<Level<'a>>,
    /// Whether names may be missing that have gone since.
    pub has_gap: bool,
}

/// Finds the inodes that names had at the change.
struct Source<'a, R> {
    rows: &'a R,
    root: DirRef,
    change: JournalEntry,
    later: Later,
}

impl<'a, R: Rows> Tree<'a, R> {
    /// Begins after the relative path `after`. Returns `None` if the journal has no entry at `position`. `rows` must be one view.
    pub fn open(
        rows: &'a R,
        bucket: &BucketRow,
        position: JournalPosition,
        after: &[u8],
    ) -> Result<Option<Self>> {
        if after.len() > 2 * paths::MAX_BYTES {
            return Err(refuse::invalid("continue after the last key of a reply"));
        }
        let key = BucketJournalKey::new(bucket.id(), position);
        let Some(mut change) = tables::BUCKET_JOURNAL.get(rows, &key)? else {
            return Ok(None);
        };
        change.position = Some(position);
        let (mut later, mut has_gap) = (Later::default(), false);
        if change.is_tree {
            later = Later::read(rows, bucket, &change)?;
            has_gap =
                !later.is_complete || purged::has_forgotten(rows, bucket.id(), position.index)?;
        }
        let source = Source {
            rows,
            root: namespace::bucket_root(bucket),
            later,
            change,
        };
        Ok(Some(Self {
            has_gap,
            levels: source.resume(after)?,
            source,
        }))
    }

    /// Returns the entry of the directory itself.
    pub fn change(&self) -> &JournalEntry {
        &self.source.change
    }

    /// Returns the next relative path, and the change as one of that name. Both its parents are the name's own directory.
    /// Skips the content of directories in which no old or new key begins with `prefix`.
    pub fn next_name(&mut self, prefix: &[u8]) -> Result<Option<(Vec<u8>, JournalEntry)>> {
        let source = &self.source;
        loop {
            let depth = self.levels.len();
            let Some(level) = self.levels.last_mut() else {
                return Ok(None);
            };
            let (key, found) = match source.next(level)? {
                Some((name, found)) => {
                    let key = [level.path.as_slice(), &name].concat();
                    match found {
                        Some(own) if has_content(&own, &key) && source.leads_to(&key, prefix) => {
                            let path = [key.as_slice(), b"/"].concat();
                            self.levels.push(source.enter(own, path, b"", depth)?);
                            continue;
                        }
                        found => (key, found),
                    }
                }
                None => {
                    let key = level.path.strip_suffix(b"/").unwrap_or_default().to_vec();
                    (key, self.levels.pop().map(|it| it.own))
                }
            };
            if let (Some(found), Some(parent)) = (found, self.levels.last()) {
                let entry = source.entry(found, parent.own.object_id, &key)?;
                return Ok(Some((key, entry)));
            }
        }
    }
}

/// Describes an inode as it is now.
fn describe_present(
    rows: &impl Rows,
    at: (&DirRef, &[u8]),
    row: &InodeRow,
) -> Result<JournalEntry> {
    let mut found = describe(JournalOperation::Rename, at, row);
    found.is_unfinished = found.kind() == JournalKind::File && is_unfinished(rows, at.0, row)?;
    Ok(found)
}

/// Whether the walk enters the name `key`. No request of S3 reaches deeper paths.
fn has_content(found: &JournalEntry, key: &[u8]) -> bool {
    found.kind() == JournalKind::Directory && key.len() < paths::MAX_BYTES
}

impl<'a, R: Rows> Source<'a, R> {
    fn leads_to(&self, directory: &[u8], prefix: &[u8]) -> bool {
        let tops = [&self.change.path, &self.change.new_path];
        tops.into_iter().filter(|it| !it.is_empty()).any(|top| {
            let key = [&top[..], b"/", directory, b"/"].concat();
            key.starts_with(prefix) || prefix.starts_with(&key)
        })
    }

    fn index(&self) -> u64 {
        self.change.position.unwrap_or_default().index
    }

    fn dir(&self, id: u64) -> DirRef {
        self.root.with_parent(ObjectId(id))
    }

    fn enter(
        &self,
        own: JournalEntry,
        path: Vec<u8>,
        last: &[u8],
        depth: usize,
    ) -> Result<Level<'a>> {
        let dir = self.dir(own.object_id);
        let scan = if depth < PREFETCH_LEVELS { SCAN } else { 1 };
        let mut cursor = DirectoryCursor::after(self.rows, &dir, last, scan);
        Ok(Level {
            own,
            path,
            last: last.to_vec(),
            present: cursor.next_entry()?.map(|(name, it)| (name, it.row)),
            cursor,
            has_purged: true,
        })
    }

    /// Returns the directories above the name `after`.
    fn resume(&self, after: &[u8]) -> Result<Vec<Level<'a>>> {
        let mut levels = Vec::new();
        if !self.change.is_tree {
            return Ok(levels);
        }
        let mut own = self.change.clone();
        let mut path = Vec::new();
        for name in after.split(|byte| *byte == b'/') {
            let id = own.object_id;
            levels.push(self.enter(own, path.clone(), name, levels.len())?);
            path.extend_from_slice(name);
            if path.len() == after.len() {
                break;
            }
            match self.lookup(id, name)? {
                Some(below) if has_content(&below, &path) => own = below,
                _ => break,
            }
            path.push(b'/');
        }
        Ok(levels)
    }

    /// Returns the next name that the directory has now or has had since the change, with its inode at the change.
    fn next(&self, level: &mut Level<'_>) -> Result<Option<(Vec<u8>, Option<JournalEntry>)>> {
        let id = level.own.object_id;
        let purged = match level.has_purged {
            true => purged::next_name(self.rows, &self.dir(id), &level.last)?,
            false => None,
        };
        level.has_purged = purged.is_some();
        let present = level.present.as_ref().map(|(name, _)| name.as_slice());
        let names = [
            present,
            purged.as_deref(),
            self.later.next_name(id, &level.last),
        ];
        let Some(name) = names.into_iter().flatten().min().map(<[u8]>::to_vec) else {
            return Ok(None);
        };
        let present = level.present.take_if(|(it, _)| *it == name);
        if present.is_some() {
            level.present = level.cursor.next_entry()?.map(|(name, it)| (name, it.row));
        }
        level.last.clone_from(&name);
        let is_purged = purged.as_ref() == Some(&name);
        let found = self.former(id, &name, present.map(|(_, row)| row), is_purged)?;
        Ok(Some((name, found)))
    }

    fn lookup(&self, directory: u64, name: &[u8]) -> Result<Option<JournalEntry>> {
        let present = namespace::child(self.rows, &self.dir(directory), name)?;
        self.former(directory, name, present.map(|it| it.row), true)
    }

    /// Describes the inode that had a name at the change.
    fn former(
        &self,
        directory: u64,
        name: &[u8],
        present: Option<InodeRow>,
        may_be_purged: bool,
    ) -> Result<Option<JournalEntry>> {
        let dir = self.dir(directory);
        let purged = match may_be_purged {
            true => purged::first_after(self.rows, &dir, name, self.index())?,
            false => None,
        };
        Ok(match (self.later.first(directory, name), purged) {
            (Some(changed), Some((index, purged))) if index < changed.index => Some(purged),
            (Some(changed), _) => changed.former.as_deref().cloned(),
            (None, Some((_, purged))) => Some(purged),
            (None, None) => match present {
                Some(row) => Some(describe_present(self.rows, (&dir, name), &row)?),
                None => None,
            },
        })
    }

    /// Returns the inode that had the path `key` below the other directory of an exchange.
    fn counterpart(&self, key: &[u8]) -> Result<Option<JournalEntry>> {
        if !self.change.is_exchange {
            return Ok(None);
        }
        let mut found = Some(later::replaced(&self.change));
        for name in key.split(|byte| *byte == b'/') {
            found = match found.filter(|it| it.kind() == JournalKind::Directory) {
                Some(directory) => self.lookup(directory.object_id, name)?,
                None => return Ok(None),
            };
        }
        Ok(found)
    }

    fn entry(&self, found: JournalEntry, parent_id: u64, key: &[u8]) -> Result<JournalEntry> {
        let change = &self.change;
        let below = |path: &[u8]| [path, b"/", key].concat().into();
        let counterpart = self.counterpart(key)?;
        let mut entry = JournalEntry {
            kind: found.kind,
            object_id: found.object_id,
            is_implied: found.is_implied,
            is_unfinished: found.is_unfinished,
            size: found.size,
            etag: found.etag,
            path: below(&change.path),
            parent_id,
            is_tree: false,
            is_exchange: counterpart.is_some(),
            replaced_id: counterpart.as_ref().map_or(0, |it| it.object_id),
            replaced_kind: counterpart.as_ref().map_or(0, |it| it.kind),
            ..change.clone()
        };
        match change.operation() {
            JournalOperation::Rename => {
                (entry.new_path, entry.new_parent_id) = (below(&change.new_path), parent_id);
            }
            // The directory has come out of a deleted tree.
            JournalOperation::Create if entry.kind() == JournalKind::File => {
                entry.set_operation(JournalOperation::Link);
            }
            _ => {}
        }
        Ok(entry)
    }
}
