//! Computes the created, deleted, renamed and modified paths between two snapshots of a bucket.
//!
//! Only the locations in the change log are compared. The children of a deleted or renamed directory are not listed
//! separately. Intermediate results go to a [`Report`] on disk, so memory use does not grow with the number of changes.

use std::collections::HashMap;

use ozone_kv::Row;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_tables::{ChangeLogEntry, FileId};
use prost::Message;

use super::entry::DiffEntry;
use super::store::{ENTRY, LOCATION, MOVED, Report, Writer};
use crate::error::{OmError, Result};
use crate::state::namespace;
use crate::state::reads::listing;
use crate::state::snapshots::change_log::Changes;
use crate::store::rows::Rows;
use crate::tables;

/// No path within the kernel's length limit is deeper.
const MAX_DEPTH: usize = 4096;
/// Directory entries per scan.
const PAGE: usize = 1000;
/// Capacity of the cache of directory paths.
const MAX_CACHED_PATHS: usize = 10_000;

/// The inputs of a diff.
pub struct Comparison<'a, L, R> {
    /// The change log between the snapshots. A recursive deletion logs only its top directory.
    pub changes: Changes<'a, L>,
    pub from: &'a R,
    pub to: &'a R,
    /// Whether `to` is the older snapshot.
    pub backwards: bool,
    /// The bucket's root.
    pub root: DirRef,
}

impl<L: Rows, R: Rows> Comparison<'_, L, R> {
    /// Fills the report. Stops and returns false as soon as `wanted` returns false.
    pub fn compute(mut self, report: &mut Report, wanted: impl Fn() -> bool) -> Result<bool> {
        let mut sides = (
            Side::new(self.from, self.root),
            Side::new(self.to, self.root),
        );
        let mut writer = report.writer();
        while let Some(changes) = self.changes.next_page()? {
            if !wanted() {
                return Ok(false);
            }
            for change in changes {
                if self.backwards {
                    add_deleted_tree(&change, &mut sides, &mut writer)?;
                }
                self.add_locations(change, &mut writer)?;
            }
        }
        writer.finish()?;
        let mut locations = report.rows(LOCATION);
        while let Some(page) = locations.next()? {
            if !wanted() {
                return Ok(false);
            }
            let mut writer = report.writer();
            for (key, _) in page {
                compare_location(&key, &mut sides, &mut writer)?;
            }
            writer.finish()?;
        }
        pair_moved(report, &mut sides.1)?;
        report.complete()?;
        Ok(true)
    }

    /// Records the locations that the change affects in either snapshot.
    fn add_locations(&self, change: ChangeLogEntry, writer: &mut Writer<'_>) -> Result<()> {
        match change {
            ChangeLogEntry::Name { directory, name } => put_location(writer, directory, &name),
            ChangeLogEntry::Inode(object) => {
                let file = FileId::new(self.root.bucket(), object);
                add_links(self.from, file, writer)?;
                add_links(self.to, file, writer)
            }
        }
    }
}

/// Records the locations below a directory that only the older snapshot has, which the change log may omit.
fn add_deleted_tree<R: Rows>(
    change: &ChangeLogEntry,
    (newer, older): &mut (Side<'_, R>, Side<'_, R>),
    writer: &mut Writer<'_>,
) -> Result<()> {
    let ChangeLogEntry::Name { directory, name } = change else {
        return Ok(());
    };
    let directory_id = |row: &InodeRow| namespace::is_dir(row).then_some(row.object_id);
    let top = older.lookup(directory.0, name)?;
    let mut pending = Vec::from_iter(top.and_then(|top| directory_id(&top.row)));
    while let Some(parent_id) = pending.pop() {
        if newer.path(parent_id)?.is_some() {
            continue;
        }
        let dir = DirRef {
            parent_id,
            ..older.root
        };
        let mut after = Vec::new();
        while let page @ [_, ..] = &listing::children(older.rows, &dir, &after, PAGE)?[..] {
            for child in page {
                after = namespace::ref_of(child.r#ref.as_ref())?.0.name.to_vec();
                put_location(writer, ObjectId(parent_id), &after)?;
                pending.extend(child.row.as_ref().and_then(directory_id));
            }
        }
    }
    Ok(())
}

fn add_links(rows: &impl Rows, file: FileId, writer: &mut Writer<'_>) -> Result<()> {
    for link in tables::LINK.scan_keys(rows, &file.links(), usize::MAX)? {
        put_location(writer, link.directory, &link.name)?;
    }
    Ok(())
}

fn put_location(writer: &mut Writer<'_>, directory: ObjectId, name: &[u8]) -> Result<()> {
    let key = [&directory.0.to_be_bytes(), name].concat();
    writer.put(LOCATION, &key, Vec::new())
}

fn put_entry(writer: &mut Writer<'_>, entry: &DiffEntry) -> Result<()> {
    writer.put(ENTRY, &entry.encode(), Vec::new())
}

/// Compares one location in both snapshots. Inodes that occur on only one side are saved for rename detection.
fn compare_location<R: Rows>(
    location: &[u8],
    (from, to): &mut (Side<'_, R>, Side<'_, R>),
    writer: &mut Writer<'_>,
) -> Result<()> {
    let (directory, name) = location.split_first_chunk().ok_or_else(bad_row)?;
    let directory = u64::from_be_bytes(*directory);
    match (from.lookup(directory, name)?, to.lookup(directory, name)?) {
        (Some(old), Some(new))
            if namespace::first_id(&old.row) == namespace::first_id(&new.row) =>
        {
            if differs(&old.row, &new.row) {
                put_entry(writer, &DiffEntry::Modified(old.path))?;
            }
        }
        (old, new) => {
            for (side, resolved) in [(LOST, old), (GAINED, new)] {
                let Some(resolved) = resolved else { continue };
                let object = namespace::first_id(&resolved.row).to_be_bytes();
                let key = [&object, [side].as_slice(), location].concat();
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
    fn write_entries(self, to: &mut Side<'_, impl Rows>, writer: &mut Writer<'_>) -> Result<()> {
        let both = self.lost.len().min(self.gained.len());
        for old in &self.lost[both..] {
            // The deletion of the parent directory already implies this one.
            if to.path(old.directory)?.is_some() {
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
fn pair_moved(report: &Report, to: &mut Side<'_, impl Rows>) -> Result<()> {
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
        (owner, row.xattrs.clone(), row.metadata.clone())
    };
    let content = |row: &InodeRow| {
        let target = row.symlink_target.clone();
        (
            row.object_id,
            row.size,
            row.data_version,
            row.mtime_ns,
            target,
        )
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

/// One of the two snapshots.
struct Side<'a, R: Rows> {
    rows: &'a R,
    root: DirRef,
    /// Cached paths by directory id; `None` for a directory that is not in the tree.
    paths: HashMap<u64, Option<Vec<u8>>>,
}

impl<'a, R: Rows> Side<'a, R> {
    fn new(rows: &'a R, root: DirRef) -> Self {
        let paths = HashMap::new();
        Self { rows, root, paths }
    }

    fn lookup(&mut self, directory: u64, name: &[u8]) -> Result<Option<ResolvedEntry>> {
        let Some(mut path) = self.path(directory)? else {
            return Ok(None);
        };
        let dir = DirRef {
            parent_id: directory,
            ..self.root
        };
        let found = namespace::child(self.rows, &dir, name)?;
        path.extend_from_slice(name);
        Ok(found.map(|found| ResolvedEntry {
            directory,
            path,
            row: found.row,
        }))
    }

    /// The path of a directory, with a slash at its end.
    fn path(&mut self, directory: u64) -> Result<Option<Vec<u8>>> {
        if self.paths.len() > MAX_CACHED_PATHS {
            self.paths.clear();
        }
        let (mut id, mut below) = (directory, Vec::new());
        let found = loop {
            if id == self.root.parent_id {
                break Some(Vec::new());
            }
            if let Some(known) = self.paths.get(&id) {
                break known.clone();
            }
            let (volume, bucket) = (self.root.volume(), self.root.bucket());
            match namespace::directory_location(self.rows, volume, bucket, ObjectId(id))? {
                Some(location) if below.len() < MAX_DEPTH => {
                    below.push((id, location.name));
                    id = location.parent_id;
                }
                _ => break None,
            }
        };
        if found.is_none() {
            self.paths.insert(id, None);
        }
        let mut path = found;
        for (id, name) in below.into_iter().rev() {
            if let Some(path) = &mut path {
                path.extend_from_slice(&name);
                path.push(b'/');
            }
            self.paths.insert(id, path.clone());
        }
        Ok(path)
    }
}
