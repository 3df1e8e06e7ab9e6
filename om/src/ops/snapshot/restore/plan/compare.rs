//! Decides what becomes of one entry.

use bytes::Bytes;
use ozone_model::ContentUsage;
use ozone_om_schema::InodeKey;
use ozone_proto::namespace::{InodeKind, InodeRow};
use ozone_proto::restore::restore_change::Kind;
use ozone_proto::restore::restore_step::Action;
use ozone_proto::restore::{RestoreEntry, RestoreFrame, RestorePhase};

use super::super::attributes;
use super::{Planner, scope};
use crate::error::{Result, unless_refused};
use crate::state::namespace::{self, StoredInode, bucket_layout, drafts, versions};
use crate::tables;

impl Planner<'_> {
    pub(super) fn only_shrinks(&self) -> bool {
        self.cursor.phase() == RestorePhase::Shrink
    }

    /// Plans the steps that turn `current` into `wanted`.
    pub(super) fn compare(
        &mut self,
        entry: &RestoreEntry,
        wanted: Option<StoredInode>,
        mut current: Option<StoredInode>,
    ) -> Result<()> {
        self.compared.insert(entry.target, entry.source);
        if self.preview.is_some() {
            current = self.assume_moves(entry, wanted.as_ref(), current)?;
        }
        if let Some(current) = &current {
            if let Some(wanted) = &wanted
                && self.stands_for(entry, &current.row, wanted)?
            {
                return self.keep(entry, &wanted.row, &current.row);
            }
            if let Some(reason) = self.protection(&current.row)? {
                return self.skip(entry, reason);
            }
            if namespace::is_dir(&current.row) {
                self.descend(0, current.row.object_id, Some(entry.clone()));
                return Ok(());
            }
        }
        match (wanted, current) {
            (Some(wanted), current) => self.replace(entry, &wanted, current.as_ref()),
            (None, Some(current)) => self.remove(entry, &current),
            (None, None) => Ok(()),
        }
    }

    fn stands_for(
        &mut self,
        entry: &RestoreEntry,
        current: &InodeRow,
        wanted: &StoredInode,
    ) -> Result<bool> {
        if namespace::is_dir(&wanted.row) {
            return Ok(namespace::is_dir(current));
        }
        if !attributes::is_same_content(current, &wanted.row) {
            return Ok(false);
        }
        if let Some(linked) = self.linked_inode(entry, &wanted.row)? {
            return Ok(linked == current.object_id);
        }
        let is_match =
            current.object_id == wanted.row.object_id || current.nlink == wanted.row.nlink;
        if is_match {
            self.record_copy(&wanted.row, current.object_id);
        }
        Ok(is_match)
    }

    /// Returns why the inode must keep its name.
    pub(super) fn protection(&self, row: &InodeRow) -> Result<Option<&'static str>> {
        let Some(start) = self.start else {
            return Ok(None);
        };
        let key = InodeKey::of(&self.job.target_root(), row.id());
        let is_draft = |it: InodeRow| !it.draft_key.is_empty();
        let was_hidden = row.update_id > self.job.id
            && (tables::ORPHAN.contains(start, &key)?
                || tables::INODE.get(start, &key)?.is_some_and(is_draft));
        Ok(if was_hidden || row.data_version > self.job.id {
            // The undo snapshot lacks this content.
            Some("it was written during the restore: stop its writer, and restore again")
        } else if row.object_lock().is_active(self.now)
            && !versions::keeps(self.bucket.versioning, row)
        {
            Some("it is protected by object lock: restore again when its lock has ended")
        } else {
            None
        })
    }

    pub(super) fn skip(&mut self, entry: &RestoreEntry, reason: &str) -> Result<()> {
        if self.only_shrinks() {
            return Ok(());
        }
        if self.error.is_empty() {
            let path = self.path_of(entry)?;
            self.error = format!(
                "{} was skipped, because {reason}",
                String::from_utf8_lossy(&path)
            );
        }
        self.report(Kind::Skip, entry)
    }

    fn descend(&mut self, source: u64, target: u64, removes: Option<RestoreEntry>) {
        let after = Bytes::new();
        self.cursor.stack.push(RestoreFrame {
            source,
            target,
            after,
            removes,
        });
    }

    fn keep(&mut self, entry: &RestoreEntry, wanted: &InodeRow, current: &InodeRow) -> Result<()> {
        let mut wanted = wanted.clone();
        if namespace::is_dir(current) {
            self.compared.insert(current.object_id, wanted.object_id);
            if current.object_id != wanted.object_id {
                self.descend(wanted.object_id, current.object_id, None);
            }
            // These follow from its entries, and count as no change of their own.
            (wanted.mtime_ns, wanted.kept) = (current.mtime_ns, current.kept);
        }
        if self.only_shrinks() || !self.differs(current, &wanted) {
            return Ok(());
        }
        if current.object_lock().is_active(self.now)
            && (current.mtime_ns, &current.metadata) != (wanted.mtime_ns, &wanted.metadata)
        {
            return self.skip(entry, "object lock protects its attributes");
        }
        // The draft would bring today's rights back, and the old ones were not granted to its content.
        if !current.has_rights_of(&wanted) && self.has_draft(entry)? {
            return self.skip(entry, "a mount is writing it: close it, and restore again");
        }
        self.set_attributes(entry, &wanted, current.object_id);
        self.report(Kind::Modify, entry)
    }

    /// Whether the key has a mount's draft that the start of the job does not set aside.
    fn has_draft(&self, entry: &RestoreEntry) -> Result<bool> {
        let record = drafts::record(&self.live, &self.live_dir(entry.target), &entry.name)?;
        Ok(record.is_some_and(|it| {
            it.object_id != 0
                && it.session != drafts::MIRROR
                && (it.abandoned_ms == 0 || self.preview.is_none())
        }))
    }

    fn differs(&self, current: &InodeRow, wanted: &InodeRow) -> bool {
        let mut merged = attributes::merged(current, wanted, &self.bucket);
        merged != *current && {
            attributes::restrict(&mut merged, self.job, &self.bucket);
            merged != *current
        }
    }

    pub(super) fn set_attributes(&mut self, entry: &RestoreEntry, wanted: &InodeRow, object: u64) {
        self.push(
            entry,
            None,
            Some(Action::Attributes(attributes::of_copy(wanted, object))),
        );
    }

    fn remove(&mut self, entry: &RestoreEntry, current: &StoredInode) -> Result<()> {
        self.push(entry, Some(current), None);
        self.report(Kind::Remove, entry)
    }

    /// Ends the removal of the directory `id`. It stays if one of its entries does.
    pub(super) fn remove_emptied(&mut self, entry: &RestoreEntry, id: u64) -> Result<()> {
        let (dir, lost) = (
            self.live_dir(id),
            self.effects.lost_entries.get(&id).copied().unwrap_or(0),
        );
        let is_empty = self.preview.is_some()
            || bucket_layout::of(&dir)
                .children(self.live, &dir, b"", lost + 1)?
                .len()
                <= lost;
        match self
            .current(entry)?
            .filter(|it| is_empty && it.row.object_id == id)
        {
            Some(current) => self.remove(entry, &current)?,
            None => return self.skip(entry, "it was changed during the restore: restore again"),
        }
        self.compare(entry, self.wanted(entry)?, None)
    }

    /// `current` is no directory.
    fn replace(
        &mut self,
        entry: &RestoreEntry,
        wanted: &StoredInode,
        current: Option<&StoredInode>,
    ) -> Result<()> {
        let wanted = &wanted.row;
        let shrinks =
            |it: &StoredInode| wanted.content_usage().space < it.row.content_usage().space;
        if self.only_shrinks() && !current.is_some_and(shrinks) {
            return Ok(());
        }
        match namespace::kind(wanted) {
            InodeKind::Directory => {
                let id = self.create_directory(entry, wanted, current)?;
                self.descend(wanted.object_id, id, None);
                Ok(())
            }
            InodeKind::CharDevice | InodeKind::BlockDevice
                if self.job.is_ordinary && wanted.rdev != 0 =>
            {
                self.skip(entry, "only an administrator can restore a device file")
            }
            _ => self.create_file(entry, wanted, current),
        }
    }

    /// Ends the plan with the attributes of the compared directories, whose times its steps change.
    pub(super) fn restore_directories(&mut self) -> Result<()> {
        for (target, source) in std::mem::take(&mut self.compared) {
            let path = self.source_tree.path(source)?;
            if !path.is_some_and(|path| scope::contains(&self.job.path, &path)) {
                continue;
            }
            let wanted = namespace::directory(&self.source, &self.source_dir(source))?.row;
            if self.effects.altered.contains(&target)
                || unless_refused(namespace::directory(&self.live, &self.live_dir(target)))?
                    .is_some_and(|current| self.differs(&current.row, &wanted))
            {
                let name = Bytes::new();
                self.set_attributes(
                    &RestoreEntry {
                        source,
                        target,
                        name,
                    },
                    &wanted,
                    target,
                );
            }
        }
        Ok(())
    }
}
