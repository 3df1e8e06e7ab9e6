//! New entries: copies that share the extents of the snapshot, and further names of hard-linked inodes.

use ozone_model::BucketQuota;
use ozone_om_schema::{Counter, FileId, RestoredLinkKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeKind, InodeRef, InodeRow, Quota, SourcePage};
use ozone_proto::restore::restore_change::Kind;
use ozone_proto::restore::restore_step::Action;
use ozone_proto::restore::{InodeCopy, RestoreEntry, StagedCopy};

use super::super::attributes;
use super::{Planner, scope};
use crate::error::{Result, unless_refused};
use crate::ops::copy::page;
use crate::state::content::extents::inline_length;
use crate::state::namespace::{self, Slot, StoredInode, locations};
use crate::state::snapshots::changes::tree::Tree;
use crate::state::usage::boundaries::Boundary;
use crate::state::{assignment, object_lock};
use crate::store::rows::Rows;
use crate::tables;

impl Planner<'_> {
    /// Returns the id of the new, empty directory.
    pub(super) fn create_directory(
        &mut self,
        entry: &RestoreEntry,
        wanted: &InodeRow,
        current: Option<&StoredInode>,
    ) -> Result<u64> {
        let (id, quota) = (self.new_id()?, self.quota_of(wanted)?);
        let boundary = match quota.is_some_and(|it| it.space.is_some()) {
            true => id,
            false => self.boundary_of(entry.target)?,
        };
        self.effects.boundaries.insert(id, boundary);
        let copy = InodeCopy {
            row: Some(attributes::of_copy(wanted, id)),
            quota,
            ..Default::default()
        };
        self.push(entry, current, Some(Action::Copy(copy)));
        self.keep_date(entry, wanted)?;
        self.report(current.map_or(Kind::Create, |_| Kind::Modify), entry)?;
        Ok(id)
    }

    /// Returns the quota of a directory of the snapshot: today's if it is still in the live tree, under another path.
    fn quota_of(&mut self, wanted: &InodeRow) -> Result<Option<Quota>> {
        if !self.job.is_in_place() {
            return Ok(None);
        }
        let rows = match self.live_tree.has_directory(wanted.object_id)? {
            true => self.live,
            false => self.source,
        };
        let root = self.job.target_root();
        let found =
            namespace::directory_location(&rows, root.volume(), root.bucket(), wanted.id())?;
        Ok(found.and_then(|it| it.quota))
    }

    /// Plans a link, or the next page of a copy. `current` stays until the last one.
    pub(super) fn create_file(
        &mut self,
        entry: &RestoreEntry,
        wanted: &InodeRow,
        current: Option<&StoredInode>,
    ) -> Result<()> {
        let kind = current.map_or(Kind::Create, |_| Kind::Modify);
        if self.preview.is_some() {
            return self.report(kind, entry);
        }
        if let Some(linked) = self.linked_inode(entry, wanted)? {
            self.push(entry, current, Some(Action::Link(linked)));
            self.keep_date(entry, wanted)?;
            self.set_attributes(entry, wanted, linked);
            self.record_copy(wanted, linked);
            return self.report(kind, entry);
        }
        let (object_id, mut offset) = match self.cursor.staged.take() {
            Some(staged) => (staged.object_id, staged.offset),
            None => (self.new_id()?, 0),
        };
        let mut row = attributes::of_copy(wanted, object_id);
        // A change of the bucket's redundancy has passed over the files of its snapshots.
        let changed = assignment::changed_during(&self.live, &self.job.source_root(), wanted)?;
        if changed.is_some() && !object_lock::forbids_redundancy(wanted, changed) {
            row.replication = changed;
        }
        let mut copy = InodeCopy {
            row: Some(row),
            ..Default::default()
        };
        if namespace::kind(wanted) == InodeKind::File {
            let page = self.read_page(entry, wanted, offset)?;
            self.effects.extents += page.extents.len();
            (copy.extents, copy.is_partial, offset) =
                (page.extents, page.end < wanted.size, page.end);
        }
        if copy.is_partial {
            self.push(entry, None, Some(Action::Copy(copy)));
            let entry = Some(entry.clone());
            self.cursor.staged = Some(StagedCopy {
                entry,
                object_id,
                offset,
            });
            return Ok(());
        }
        self.push(entry, current, Some(Action::Copy(copy)));
        self.keep_date(entry, wanted)?;
        self.record_copy(wanted, object_id);
        self.report(kind, entry)
    }

    /// A copy of inline data would be packed into a new block. If the source has not changed since the snapshot, a clone
    /// therefore shares the block into which the source was packed.
    fn read_page(
        &self,
        entry: &RestoreEntry,
        wanted: &InodeRow,
        offset: u64,
    ) -> Result<SourcePage> {
        let (file, range) = (
            FileId::of(&self.job.source_root(), wanted),
            (offset, u64::MAX),
        );
        let is_inline = |it| inline_length(it) > 0;
        if !self.job.is_in_place()
            && (wanted.extents_in_table || wanted.extents.iter().any(is_inline))
        {
            let source = InodeRef {
                dir: Some(DirRef {
                    snapshot: 0,
                    ..self.source_dir(entry.source)
                }),
                name: entry.name.clone(),
                object_id: wanted.object_id,
            };
            if let Some(StoredInode { row, .. }) =
                unless_refused(namespace::find(&self.live, &source))?
                && attributes::is_same_content(&row, wanted)
                && row.replication == wanted.replication
            {
                return page::read(&self.live, (file, &row), range);
            }
        }
        page::read(&self.source, (file, wanted), range)
    }

    /// Records that the further names of `wanted` are links to the live inode `id`.
    pub(super) fn record_copy(&mut self, wanted: &InodeRow, id: u64) {
        if wanted.nlink > 1 {
            self.effects.copies.insert(wanted.object_id, id);
        }
    }

    /// Returns the live inode that all names of `wanted` share: its copy, or itself if its content is intact.
    pub(super) fn linked_inode(
        &mut self,
        entry: &RestoreEntry,
        wanted: &InodeRow,
    ) -> Result<Option<u64>> {
        if wanted.nlink < 2 {
            return Ok(None);
        }
        if let Some(id) = self.effects.copies.get(&wanted.object_id) {
            return Ok(Some(*id));
        }
        let root = self.job.target_root();
        let copy = tables::RESTORED_LINK
            .get(self.live, &RestoredLinkKey::new(root.bucket(), wanted.id()))?;
        let id = copy.map_or(wanted.object_id, |Counter(id)| id);
        let file = FileId::new(root.bucket(), ObjectId(id));
        let found = locations::find_file_in(&self.live, root.volume(), file)?;
        let is_usable = match found
            .filter(|it| attributes::is_same_content(&it.row, wanted))
            .map(|it| it.slot)
        {
            Some(Slot::File(_)) => true,
            Some(Slot::Inode(_)) => match self.kept_name(file)? {
                Some(directory) => copy.is_some() || self.may_link(file, directory, entry)?,
                None => false,
            },
            _ => false,
        };
        Ok(is_usable.then_some(id))
    }

    /// Whether `entry` may become a name of the original `file`, which has one in `directory`. A file that has left the job's
    /// path, for example to the trash, is copied instead, unless the snapshot has such a link too. No link crosses a space quota.
    fn may_link(&mut self, file: FileId, directory: u64, entry: &RestoreEntry) -> Result<bool> {
        let is_inside = |path: &[u8]| scope::contains(&self.job.path, path);
        if find_name(self.live, &mut self.live_tree, file, is_inside)?.is_some() {
            return Ok(true);
        }
        let outside = find_name(self.source, &mut self.source_tree, file, |path| {
            !is_inside(path)
        })?;
        Ok(outside.is_some() && self.boundary_of(directory)? == self.boundary_of(entry.target)?)
    }

    /// Returns the id of the [`Boundary`] of a live or a new directory.
    fn boundary_of(&self, directory: u64) -> Result<u64> {
        let root = namespace::bucket_root(&self.bucket);
        match self.effects.boundaries.get(&directory) {
            Some(planned) => Ok(*planned),
            None if !self.bucket.has_directory_quotas() => Ok(root.parent_id),
            None => Ok(Boundary::of(&self.live, &root.with_parent(ObjectId(directory)), || ())?.id),
        }
    }

    /// Returns the directory of a name, if the file keeps any after this plan.
    fn kept_name(&mut self, file: FileId) -> Result<Option<u64>> {
        let lost = self.effects.lost_names.get(&file.object.0).copied();
        let mut names = 0;
        find_name(self.live, &mut self.live_tree, file, |_| {
            names += 1;
            names > lost.unwrap_or(0)
        })
    }
}

/// Returns the directory of the first name of a hard-linked file whose path is accepted. Names in deleted trees do not count:
/// they await the purge.
fn find_name(
    rows: &dyn Rows,
    tree: &mut Tree<'_>,
    file: FileId,
    mut accepts: impl FnMut(&[u8]) -> bool,
) -> Result<Option<u64>> {
    let mut links = file.links();
    while let Some(link) = tables::LINK.scan_keys(rows, &links, 1)?.pop() {
        if let Some(path) = tree.path(link.directory.0)?
            && accepts(&[&path[..], &link.name[..]].concat())
        {
            return Ok(Some(link.directory.0));
        }
        links.advance(&link);
    }
    Ok(None)
}
