//! Moves renamed directories and files back. An entry in the way takes the vacated name, so swaps and cycles need no
//! temporary one.
//!
//! Moves only save work: the comparison copies whatever has not moved. Invariant: they change only entries that it visits.

use ozone_om_schema::{ChildKey, FileId};
use ozone_proto::ids::ObjectId;
use ozone_proto::restore::RestoreEntry;
use ozone_proto::restore::restore_change::Kind;
use ozone_proto::restore::restore_step::Action;

use super::super::attributes;
use super::{Planner, scope};
use crate::error::Result;
use crate::state::namespace::{self, Slot, StoredInode, locations};
use crate::store::rows::Rows;

/// An inode with one name, which both trees have below the job's path.
pub(super) struct Movable {
    home: ChildKey,
    place: ChildKey,
    current: StoredInode,
}

fn entry_of(found: &StoredInode) -> Option<ChildKey> {
    match &found.slot {
        Slot::Directory(key) | Slot::File(key) => Some(key.clone()),
        _ => None,
    }
}

impl Planner<'_> {
    pub(super) fn movable(&mut self, id: u64) -> Result<Option<Movable>> {
        let (job, root) = (self.job, self.job.target_root());
        let find = |rows| {
            locations::find_file_in(
                &rows,
                root.volume(),
                FileId::new(root.bucket(), ObjectId(id)),
            )
        };
        let Some(wanted) = find(self.source)? else {
            return Ok(None);
        };
        let Some(current) = find(self.live)? else {
            return Ok(None);
        };
        let Some((home, place)) = entry_of(&wanted).zip(entry_of(&current)) else {
            return Ok(None);
        };
        let to = self.source_tree.path(home.parent().0)?;
        let Some((from, to)) = self.live_tree.path(place.parent().0)?.zip(to) else {
            return Ok(None);
        };
        let is_movable = scope::contains(&job.path, &from)
            && scope::contains(&job.path, &to)
            && !self.replaces_ancestor(&[&from[..], place.name()].concat(), &to)?
            && self.protection(&current.row)?.is_none()
            && (namespace::is_dir(&current.row)
                || attributes::is_same_content(&current.row, &wanted.row));
        Ok(is_movable.then_some(Movable {
            home,
            place,
            current,
        }))
    }

    /// Whether the live entry at `path` has the name of a deleted directory that it would have to move into.
    fn replaces_ancestor(&mut self, path: &[u8], to: &[u8]) -> Result<bool> {
        if !scope::contains(path, to) {
            return Ok(false);
        }
        let ancestor = scope::lookup(&self.source, self.job.source_root(), path)?;
        Ok(!self.live_tree.has_directory(ancestor.unwrap_or(0))?)
    }

    /// Whether the directory and all above it were in their places when the job began. No move of the job affects it then.
    pub(super) fn began_in_place(&self, directory: u64) -> Result<bool> {
        let (root, mut id) = (self.job.target_root(), directory);
        let place = |rows: &dyn Rows, id| -> Result<_> {
            let found =
                namespace::directory_location(&rows, root.volume(), root.bucket(), ObjectId(id))?;
            Ok(found.map(|it| (it.parent_id, it.name)))
        };
        while let Some(start) = self.start
            && let Some(home) = place(self.source, id)?
            && place(start, id)?.as_ref() == Some(&home)
        {
            id = home.0;
        }
        Ok(id == root.bucket_id)
    }

    /// Places the ancestors first, so that no directory moves into itself.
    pub(super) fn move_back(&mut self, id: u64) -> Result<()> {
        let Some(Movable { home, .. }) = self.movable(id)? else {
            return Ok(());
        };
        let mut path = self
            .source_tree
            .path(home.parent().0)?
            .unwrap_or_default()
            .to_vec();
        path.extend_from_slice(home.name());
        let root = self.job.target_root().bucket_id;
        let (mut source, mut target) = (root, root);
        for name in scope::names(&path) {
            let entry = RestoreEntry {
                source,
                target,
                name: name.to_vec().into(),
            };
            let Some(wanted) = self.wanted(&entry)? else {
                break;
            };
            source = wanted.row.object_id;
            let placed = match self.effects.placed.get(&source) {
                Some(known) => *known,
                None => self.place(&entry, &wanted)?,
            };
            self.effects.placed.insert(source, placed);
            let Some(placed) = placed else { break };
            target = placed;
        }
        Ok(())
    }

    /// Returns the live inode that stays at `entry`, or `None` if that is unknown.
    fn place(&mut self, entry: &RestoreEntry, wanted: &StoredInode) -> Result<Option<u64>> {
        let (id, current) = (wanted.row.object_id, self.current(entry)?.map(|it| it.row));
        match current {
            Some(current) if current.object_id == id => Ok(Some(id)),
            Some(current) if self.protection(&current)?.is_some() => Ok(None),
            _ if self.movable(id)?.is_some() => {
                self.push(entry, None, Some(Action::Fetch(id)));
                self.keep_date(entry, &wanted.row)?;
                self.report(Kind::Move, entry)?;
                Ok(Some(id))
            }
            Some(current) => {
                let stays =
                    namespace::is_dir(&current) && self.movable(current.object_id)?.is_none();
                Ok(stays.then_some(current.object_id))
            }
            None => self.create_directory(entry, &wanted.row, None).map(Some),
        }
    }

    /// Returns the inode that `entry` would have after all moves.
    pub(super) fn assume_moves(
        &mut self,
        entry: &RestoreEntry,
        wanted: Option<&StoredInode>,
        mut current: Option<StoredInode>,
    ) -> Result<Option<StoredInode>> {
        let [wanted_id, current_id] =
            [wanted, current.as_ref()].map(|it| it.map(|it| it.row.object_id));
        if wanted_id == current_id {
            return Ok(current);
        }
        if let Some(id) = current_id
            && self.movable(id)?.is_some()
        {
            current = None;
        }
        let moved = wanted_id.map(|id| self.movable(id)).transpose()?.flatten();
        let protection = current
            .as_ref()
            .map_or(Ok(None), |it| self.protection(&it.row))?;
        let Some(moved) = moved.filter(|_| protection.is_none()) else {
            return Ok(current);
        };
        if current.is_some() {
            self.report(Kind::Remove, entry)?;
        }
        let mut from = self
            .live_tree
            .path(moved.place.parent().0)?
            .unwrap_or_default()
            .to_vec();
        from.extend_from_slice(moved.place.name());
        self.report_from(Kind::Move, entry, from)?;
        Ok(Some(moved.current))
    }
}
