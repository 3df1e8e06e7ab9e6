//! New entries: copies that share the extents of the snapshot, and further names of hard-linked inodes.

use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeKind, InodeRef, InodeRow, SourcePage};
use ozone_proto::restore::restore_change::Kind;
use ozone_proto::restore::restore_step::Action;
use ozone_proto::restore::{InodeCopy, RestoreEntry, StagedCopy};
use ozone_tables::{Counter, FileId, RestoredLinkKey};

use super::super::attributes;
use super::Planner;
use crate::error::{Result, unless_refused};
use crate::ops::copy::page;
use crate::state::namespace::{self, Slot, StoredInode, locations};
use crate::state::{assignment, object_lock};
use crate::tables;

impl Planner<'_> {
    /// Returns the id of the new, empty directory.
    pub(super) fn create_directory(
        &mut self,
        entry: &RestoreEntry,
        wanted: &InodeRow,
        current: Option<&StoredInode>,
    ) -> Result<u64> {
        let id = self.new_id()?;
        let copy = InodeCopy {
            row: Some(attributes::of_copy(wanted, id)),
            ..Default::default()
        };
        self.push(entry, current, Some(Action::Copy(copy)));
        self.report(current.map_or(Kind::Create, |_| Kind::Modify), entry)?;
        Ok(id)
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
        if let Some(linked) = self.linked_inode(wanted)? {
            self.push(entry, current, Some(Action::Link(linked)));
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
        let changed = assignment::changed_during(&self.live, &self.job.target_root(), wanted)?;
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
        let is_inline = |it| page::inline_length(it) > 0;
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
    pub(super) fn linked_inode(&mut self, wanted: &InodeRow) -> Result<Option<u64>> {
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
            Some(Slot::Inode(_)) => self.keeps_a_name(file)?,
            _ => false,
        };
        Ok(is_usable.then_some(id))
    }

    /// Names in deleted trees do not count: they await the purge.
    fn keeps_a_name(&mut self, file: FileId) -> Result<bool> {
        let lost = self
            .effects
            .lost_names
            .get(&file.object.0)
            .copied()
            .unwrap_or(0);
        let (mut links, mut names) = (file.links(), 0);
        while names <= lost {
            let Some(link) = tables::LINK.scan_keys(self.live, &links, 1)?.pop() else {
                return Ok(false);
            };
            names += u32::from(self.live_tree.path(link.directory.0)?.is_some());
            links.advance(&link);
        }
        Ok(true)
    }
}
