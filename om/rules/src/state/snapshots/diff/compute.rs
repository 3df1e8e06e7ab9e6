//! Turns the changed entries of two trees into created, deleted, renamed and modified paths.
//!
//! The children of a deleted or renamed directory are not listed separately. Intermediate results go to a [`Report`] on
//! disk, so memory use does not grow with the number of changes.

use ozone_kv::Row;
use ozone_proto::namespace::{EntryChange, InodeRow, TreeEntry};
use prost::Message;

use super::entry::DiffEntry;
use super::store::{ENTRY, MOVED, Report, Writer};
use crate::error::{OmError, Result};
use crate::state::namespace;
use crate::state::reads::inode::without_map;
use crate::state::snapshots::changes::Comparison;
use crate::state::snapshots::changes::tree::Tree;

/// Changes read at a time.
const PAGE: usize = 2000;

/// Fills the report. Stops and returns false as soon as `wanted` returns false.
pub fn compute(
    of: &Comparison<'_>,
    report: &mut Report,
    wanted: impl Fn() -> bool,
) -> Result<bool> {
    let (mut writer, mut next) = (report.writer(), Some(Vec::new()));
    while let Some(cursor) = next {
        if !wanted() {
            return Ok(false);
        }
        let page = of.page(&cursor, PAGE)?;
        // As in Apache Ozone, a report omits the root.
        for change in page.changes.into_iter().filter(|it| it.parent_id != 0) {
            add_change(change, &mut writer)?;
        }
        next = page.next;
    }
    writer.finish()?;
    pair_moved(report, &mut Tree::new(Some(of.to), of.root))?;
    report.complete()?;
    Ok(true)
}

fn put_entry(writer: &mut Writer<'_>, entry: &DiffEntry) -> Result<()> {
    writer.put(ENTRY, &entry.encode(), Vec::new())
}

/// Inodes that occur on only one side are saved for rename detection.
fn add_change(change: EntryChange, writer: &mut Writer<'_>) -> Result<()> {
    let directory = change.parent_id;
    let resolve = |entry: TreeEntry| ResolvedEntry {
        directory,
        path: entry.path.to_vec(),
        row: without_map(entry.row.unwrap_or_default()),
    };
    match (change.old.map(resolve), change.new.map(resolve)) {
        (Some(old), Some(new)) if old.row.first_id() == new.row.first_id() => {
            if differs(&old.row, &new.row) {
                put_entry(writer, &DiffEntry::Modified(old.path))?;
            }
        }
        (old, new) => {
            for (side, resolved) in [(LOST, old), (GAINED, new)] {
                let Some(resolved) = resolved else { continue };
                let object = resolved.row.first_id().to_be_bytes();
                let key = [
                    &object[..],
                    &[side],
                    &directory.to_be_bytes(),
                    &change.name[..],
                ]
                .concat();
                writer.put(MOVED, &key, resolved.encode())?;
            }
        }
    }
    Ok(())
}

/// Marks a name that the inode has only in `from`.
const LOST: u8 = 0;
/// Marks a name that the inode has only in `to`.
const GAINED: u8 = 1;

/// The names that one inode has lost and gained.
#[derive(Default)]
struct NameChanges {
    object: Vec<u8>,
    lost: Vec<ResolvedEntry>,
    gained: Vec<ResolvedEntry>,
}

impl NameChanges {
    fn add(&mut self, (key, value): &Row) -> Result<()> {
        let resolved = ResolvedEntry::decode(key, value).ok_or_else(bad_row)?;
        match key.get(8) {
            Some(&LOST) => self.lost.push(resolved),
            _ => self.gained.push(resolved),
        }
        Ok(())
    }

    /// Pairs lost with gained names as renames. The unpaired names are deletions and creations.
    fn write_entries(self, to: &mut Tree<'_>, writer: &mut Writer<'_>) -> Result<()> {
        let both = self.lost.len().min(self.gained.len());
        for old in &self.lost[both..] {
            // The deletion of the parent directory already implies this one.
            if to.has_directory(old.directory)? {
                put_entry(writer, &DiffEntry::Deleted(old.path.clone()))?;
            }
        }
        for new in &self.gained[both..] {
            put_entry(writer, &DiffEntry::Created(new.path.clone()))?;
        }
        for (old, new) in self.lost.into_iter().zip(self.gained) {
            if differs(&old.row, &new.row) {
                put_entry(writer, &DiffEntry::Modified(old.path.clone()))?;
            }
            put_entry(writer, &DiffEntry::Renamed(old.path, new.path))?;
        }
        Ok(())
    }
}

/// Writes the entries for each inode that has lost or gained names.
fn pair_moved(report: &Report, to: &mut Tree<'_>) -> Result<()> {
    let mut writer = report.writer();
    let mut moved = NameChanges::default();
    let mut rows = report.rows(MOVED);
    while let Some(page) = rows.next()? {
        for row in page {
            let object = row.0.get(..8).ok_or_else(bad_row)?;
            if object != moved.object {
                std::mem::take(&mut moved).write_entries(to, &mut writer)?;
                moved.object = object.to_vec();
            }
            moved.add(&row)?;
        }
    }
    moved.write_entries(to, &mut writer)?;
    writer.finish()
}

fn bad_row() -> OmError {
    OmError::Storage("snapshot diff: bad row".into())
}

/// Returns whether the inode counts as modified. Ignores a directory's times and link count, which follow from its
/// entries.
fn differs(old: &InodeRow, new: &InodeRow) -> bool {
    let attributes = |row: &InodeRow| {
        let owner = (row.mode, row.uid, row.gid, row.rdev);
        (
            owner,
            row.xattrs.clone(),
            row.metadata.clone(),
            row.tags.clone(),
        )
    };
    let content = |row: &InodeRow| {
        let target = row.symlink_target.clone();
        (row.size, row.data_version, row.mtime_ns, target)
    };
    attributes(old) != attributes(new) || !namespace::is_dir(old) && content(old) != content(new)
}

struct ResolvedEntry {
    directory: u64,
    path: Vec<u8>,
    row: InodeRow,
}

impl ResolvedEntry {
    /// Omits the directory id, which is part of the key.
    fn encode(&self) -> Vec<u8> {
        let length = (self.path.len() as u64).to_be_bytes();
        [&length, self.path.as_slice(), &self.row.encode_to_vec()].concat()
    }

    fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let directory = key.get(9..17)?.try_into().ok()?;
        let (length, rest) = value.split_first_chunk()?;
        let length = usize::try_from(u64::from_be_bytes(*length)).ok()?;
        let (path, row) = rest.split_at_checked(length)?;
        Some(Self {
            directory: u64::from_be_bytes(directory),
            path: path.to_vec(),
            row: InodeRow::decode(row).ok()?,
        })
    }
}
