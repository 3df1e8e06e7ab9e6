//! The rights on the deleted and replaced files that a bucket keeps (docs/guide/undelete.md).
//!
//! Suppose that Ann deletes `private/notes`, which has the mode 0644, and then renames or deletes `private`. That directory still
//! decides. So does any directory that has its path now: it may be the restored one, which Ann has closed since.
//! If she moves the file's directory out of `private`, both `private` and the directories above the new place decide.

use ozone_model::NativeAcl;
use ozone_proto::namespace::{DirRef, InodeRow};

use super::decision::Ground;
use super::place::{BUCKET, Place};
use super::rights::Right;
use crate::error::{Result, unless_refused};
use crate::state::namespace::{self, markers};
use crate::state::principal::Principal;
use crate::store::rows::Rows;

/// The name that a kept file had.
#[derive(Debug, Clone, Copy)]
pub struct FormerName<'a> {
    pub root: &'a DirRef,
    pub path: &'a [u8],
    /// Those below the root, the highest first. `None` if one is no longer known: then only owners have rights.
    pub directories: Option<&'a [InodeRow]>,
    /// The directories from the root down to its former parent, if that parent has moved since. Otherwise empty.
    pub moved: &'a [InodeRow],
}

/// Returns `path` up to its last slash, unless that is its last byte.
pub fn parent_prefix(path: &[u8]) -> &[u8] {
    markers::prefixes(markers::above(path))
        .last()
        .unwrap_or_default()
}

impl FormerName<'_> {
    /// Returns the directories that lie above the path now, and whether they include its parent.
    fn present_directories(&self, rows: &impl Rows) -> Result<(Vec<InodeRow>, bool)> {
        let prefix = parent_prefix(self.path);
        if self.root.is_object_store() {
            return Ok((markers::directories(rows, self.root, prefix)?, false));
        }
        let (mut dir, mut found) = (*self.root, Vec::new());
        for name in prefix.split(|it| *it == b'/').filter(|it| !it.is_empty()) {
            let Some(row) = namespace::subdirectory(rows, &dir, name)? else {
                return Ok((found, false));
            };
            dir.parent_id = row.object_id;
            found.push(row);
        }
        Ok((found, true))
    }

    /// Returns the former directories, and those above the former parent if that has moved.
    fn own_ancestries(&self) -> Vec<Vec<InodeRow>> {
        let moved = Some(self.moved).filter(|it| !it.is_empty() && self.directories.is_some());
        let former = self.directories.unwrap_or_default();
        [former]
            .into_iter()
            .chain(moved)
            .map(<[_]>::to_vec)
            .collect()
    }

    /// Like [`own_ancestries`](Self::own_ancestries), with the directories that have the path now if they are others.
    fn ancestries(&self, rows: &impl Rows) -> Result<Vec<Vec<InodeRow>>> {
        let former = self.directories.unwrap_or_default();
        let (mut present, has_parent) = self.present_directories(rows)?;
        let is_former = |row: &InodeRow| former.iter().any(|it| it.object_id == row.object_id);
        let mut all = self.own_ancestries();
        if !present.iter().all(is_former) {
            present.extend(former.last().filter(|_| !has_parent).cloned());
            all.push(present);
        }
        Ok(all)
    }
}

impl Principal {
    fn place_of_kept(
        &self,
        right: Right,
        name: FormerName<'_>,
        (directories, row): (Vec<InodeRow>, &InodeRow),
        rows: &impl Rows,
    ) -> Result<Place> {
        let slash: &[u8] = if right == Right::List { b"/" } else { b"" };
        let path = directories.into_iter().chain([row.clone()]);
        let key = [name.path, slash].concat();
        Ok(Place {
            is_detached: name.directories.is_none(),
            ..Place::of_former(rows, (name.root, &key), path, right, self)?
        })
    }

    /// Refuses unless the caller may read the kept file `row`, or list the kept directory.
    pub fn check_kept_read(
        &self,
        name: FormerName<'_>,
        row: &InodeRow,
        rows: &impl Rows,
    ) -> Result<()> {
        let right = match namespace::is_dir(row) {
            true => Right::List,
            false => Right::Read,
        };
        for directories in name.ancestries(rows)? {
            let place = self.place_of_kept(right, name, (directories, row), rows)?;
            self.decide(right, None, &place)?;
        }
        Ok(())
    }

    /// Refuses unless the caller owns the kept inode `row`, or has the `right` to delete or move its former name.
    pub fn check_kept_removal(
        &self,
        right: Right,
        name: FormerName<'_>,
        row: &InodeRow,
        rows: &impl Rows,
    ) -> Result<()> {
        // An owner has every right of an ACL, and policies bind owners too. A stranger's directory at the
        // former path must not prevent the owner's purge.
        let ancestries = match row.is_owned_by(&self.identity) {
            true => name.own_ancestries(),
            false => name.ancestries(rows)?,
        };
        for directories in ancestries {
            let place = self.place_of_kept(right, name, (directories, row), rows)?;
            self.decide(right, None, &place)?;
        }
        Ok(())
    }

    /// Returns whether a recursive listing of the path `listed` would have shown the name.
    pub fn may_list_kept(
        &self,
        name: FormerName<'_>,
        listed: &[u8],
        rows: &impl Rows,
    ) -> Result<bool> {
        if name.directories.is_none() {
            return Ok(false);
        }
        let above = parent_prefix(listed);
        let passed = match name.root.is_object_store() {
            _ if listed.is_empty() => BUCKET,
            true => BUCKET + 1 + markers::directories(rows, name.root, above)?.len(),
            false => BUCKET + 1 + markers::prefixes(above).count(),
        };
        let shows_names = |dir: &InodeRow| self.may_descend(dir);
        for directories in name.ancestries(rows)? {
            let at = (name.root, parent_prefix(name.path));
            let place = Place::of_former(rows, at, directories.into_iter(), Right::List, self)?;
            match unless_refused(self.decide(Right::List, None, &place))? {
                Some(Ground::Acl) if place.above.iter().skip(passed).all(shows_names) => {}
                Some(Ground::Authority | Ground::Policy) => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }
}
