//! Finds the directories that a kept file has been in. Each may be live, also under another name, or kept itself.

use ozone_om_schema::{FileId, InodeKey, KeptFileKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeKind, InodeRow, KeptFileRow, Quota};

use crate::access::kept_files::FormerName;
use crate::error::Result;
use crate::state::limits::MAX_DEPTH;
use crate::state::namespace::{self, kept_files, locations};
use crate::store::rows::Rows;
use crate::tables;

/// The directories of the entry that was looked up last. Most entries share them with their neighbour.
#[derive(Default)]
pub(super) struct Ancestry {
    /// The entry's parent and markers.
    of: (u64, Vec<u64>),
    /// The highest first.
    pub(super) directories: Vec<InodeRow>,
    /// For each directory of a filesystem bucket: its entry and its quota, if it is deleted.
    pub(super) entries: Vec<Option<(KeptFileKey, Option<Quota>)>>,
    /// As in a [`FormerName`].
    moved: Vec<InodeRow>,
    is_complete: bool,
}

impl Ancestry {
    /// Turns to the directories of `entry`.
    pub(super) fn find(
        &mut self,
        rows: &impl Rows,
        root: &DirRef,
        entry: &KeptFileRow,
    ) -> Result<()> {
        if (self.of.0, &self.of.1) == (entry.parent_id, &entry.markers) {
            return Ok(());
        }
        *self = Self::default();
        self.is_complete = match root.is_object_store() {
            true => self.add_markers(rows, root, &entry.markers)?,
            false => {
                self.add_directories(rows, root, entry.parent_id)?
                    && self.add_former(rows, root, &entry.markers)?
            }
        };
        self.of = (entry.parent_id, entry.markers.clone());
        Ok(())
    }

    /// Returns the name for a check of rights.
    pub(super) fn name<'a>(&'a self, root: &'a DirRef, key: &'a KeptFileKey) -> FormerName<'a> {
        FormerName {
            root,
            path: &key.path.0,
            directories: self.is_complete.then_some(&self.directories),
            moved: &self.moved,
        }
    }

    /// Returns the number of rows that the lookup and the checks of one name read, roughly.
    pub(super) fn cost(&self, key: &KeptFileKey) -> usize {
        let depth = key.path.0.iter().filter(|it| **it == b'/').count();
        4 * (1 + depth + self.directories.len() + self.moved.len())
    }

    /// Returns whether the directories are those of a path with so many above it.
    pub(super) fn has_depth(&self, depth: usize) -> bool {
        self.is_complete && self.entries.len() == depth
    }

    /// Adds the directories that are above the parent now, or were when they were deleted.
    fn add_directories(&mut self, rows: &impl Rows, root: &DirRef, mut id: u64) -> Result<bool> {
        while id != root.bucket_id && self.directories.len() < MAX_DEPTH {
            let Some(parent) = self.add_directory(rows, root, id)? else {
                return Ok(false);
            };
            id = parent;
        }
        self.directories.reverse();
        self.entries.reverse();
        Ok(id == root.bucket_id)
    }

    /// Turns to the directories with the `ids` of the time of the deletion, if the parent has moved since.
    fn add_former(&mut self, rows: &impl Rows, root: &DirRef, ids: &[u64]) -> Result<bool> {
        if ids.is_empty() || self.directories.iter().map(|it| &it.object_id).eq(ids) {
            return Ok(true);
        }
        self.moved = std::mem::take(&mut self.directories);
        self.entries.clear();
        for id in ids {
            if self.add_directory(rows, root, *id)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds the directory `id` of a filesystem bucket, if it is live or kept, and returns the id of its parent.
    fn add_directory(&mut self, rows: &impl Rows, root: &DirRef, id: u64) -> Result<Option<u64>> {
        let id = ObjectId(id);
        let live = namespace::directory_location(rows, root.volume(), root.bucket(), id)?;
        let (parent, row, entry) = if let Some(location) = live {
            let parent = root.with_parent(ObjectId(location.parent_id));
            let row = namespace::subdirectory(rows, &parent, &location.name)?;
            (location.parent_id, row, None)
        } else if let Some((key, entry)) = kept_files::directory(rows, root, id)? {
            (entry.parent_id, entry.directory, Some((key, entry.quota)))
        } else {
            return Ok(None);
        };
        Ok(row.map(|row| {
            self.directories.push(row);
            self.entries.push(entry);
            parent
        }))
    }

    fn add_markers(&mut self, rows: &impl Rows, root: &DirRef, ids: &[u64]) -> Result<bool> {
        for id in ids.iter().filter(|it| **it != 0) {
            let found = find_marker(rows, root, *id)?;
            let Some(marker) = found else {
                return Ok(false);
            };
            self.directories.push(InodeRow {
                kind: InodeKind::Directory.into(),
                ..marker
            });
        }
        Ok(true)
    }
}

/// Returns the marker `id` of an object store, which may be live or kept.
pub(super) fn find_marker(rows: &impl Rows, root: &DirRef, id: u64) -> Result<Option<InodeRow>> {
    let file = FileId::new(root.bucket(), ObjectId(id));
    Ok(
        match tables::ORPHAN.get(rows, &InodeKey::of(root, file.object))? {
            Some(orphan) => orphan.inode,
            None => locations::find_file_in(rows, root.volume(), file)?.map(|it| it.row),
        },
    )
}
