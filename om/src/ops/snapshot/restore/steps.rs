//! Applies the steps of a plan. A step is refused if the live tree is no longer as the planner saw it.

use ozone_om_schema::{FileId, InodeKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::journal::{JournalOperation, WriteSource};
use ozone_proto::namespace::{
    BucketRow, DirRef, InodeKind, InodeRef, InodeRow, LinkRequest, OrphanRow, Quota, RenameRequest,
    UnlinkRequest,
};
use ozone_proto::restore::restore_step::Action;
use ozone_proto::restore::{InodeCopy, RestoreJob, RestoreStep};

use super::attributes;
use super::clone::files::NewFiles;
use crate::error::{Result, refuse};
use crate::ops::inode::{self, commit, create};
use crate::ops::quota::set_property::store_directory_quota;
use crate::state::apply::Apply;
use crate::state::content::block_refs::Referrer;
use crate::state::content::file_map::{self, Change};
use crate::state::content::{fencing, packing_queue};
use crate::state::namespace::unlink::{self, NEVER_LINKED};
use crate::state::namespace::{self, ROW_VERSION, Slot, StoredInode, versions};
use crate::state::snapshots::departures;
use crate::state::{arrival, journal, object_lock, usage};
use crate::tables;

pub(super) fn apply_all(
    apply: &mut Apply<'_>,
    job: &RestoreJob,
    steps: &[RestoreStep],
) -> Result<()> {
    let root = job.target_root();
    let bucket = namespace::bucket_by_id(apply, root.volume(), root.bucket())?
        .ok_or_else(|| refuse::no_directory(root.bucket_id))?;
    let mut files = NewFiles::new(job, &bucket);
    for step in steps {
        let dir = root.with_parent(ObjectId(step.directory));
        apply.check_reachable(&dir)?;
        let entry = Entry {
            job,
            bucket: &bucket,
            dir,
            step,
        };
        match &step.action {
            Some(Action::Copy(copy)) if files.accepts(copy) => {
                files.add(apply, &dir, step, copy)?
            }
            _ => entry.change(apply)?,
        }
    }
    files.finish(apply)
}

/// Frees an incomplete copy, unless it has got its name.
pub(super) fn discard_staged(apply: &mut Apply<'_>, root: &DirRef, object: u64) -> Result<()> {
    if let Some(row) = take_staged(apply, root, object)? {
        unlink::reclaim(apply, root.volume(), root.bucket(), row, NEVER_LINKED);
    }
    Ok(())
}

fn take_staged(apply: &mut Apply<'_>, root: &DirRef, object: u64) -> Result<Option<InodeRow>> {
    let key = InodeKey::of(root, ObjectId(object));
    let found = tables::ORPHAN.get(apply, &key)?;
    apply.delete(tables::ORPHAN, &key);
    let staged = found.and_then(|orphan| orphan.inode);
    if let Some(row) = &staged {
        // No snapshot has had its content.
        usage::held::on_write(apply, FileId::of(root, row), row, row.allocated)?;
    }
    Ok(staged)
}

/// The live entry that a step changes.
struct Entry<'a> {
    job: &'a RestoreJob,
    bucket: &'a BucketRow,
    dir: DirRef,
    step: &'a RestoreStep,
}

impl Entry<'_> {
    fn change(&self, apply: &mut Apply<'_>) -> Result<()> {
        let (dir, name) = (&self.dir, &self.step.name[..]);
        let date_ms = arrival::kept(apply, self.step.kept_date_ms);
        // Other content may have come and gone since the plan.
        let keeps_date = date_ms != 0 && departures::admits(apply, (dir, name), date_ms)?;
        match &self.step.action {
            None => self.remove(apply)?,
            Some(Action::Copy(copy)) => self.copy(apply, copy)?,
            Some(Action::Link(object)) => self.link(apply, *object)?,
            Some(Action::Fetch(object)) => self.fetch(apply, *object)?,
            Some(Action::Attributes(row)) => self.set_attributes(apply, row)?,
        }
        if keeps_date
            && let Some(StoredInode { slot, mut row }) = namespace::child(apply, dir, name)?
            // A file that moves back may have been edited since the plan.
            && (namespace::is_dir(&row) || row.data_version < self.job.id)
        {
            row.kept_date_ms = date_ms;
            apply.store(&slot, &row)?;
        }
        Ok(())
    }

    fn reference(&self, object_id: u64) -> InodeRef {
        InodeRef {
            dir: Some(self.dir),
            name: self.step.name.clone(),
            object_id,
        }
    }

    fn replaced(&self, apply: &Apply<'_>) -> Result<Option<StoredInode>> {
        let found = namespace::child(apply, &self.dir, &self.step.name)?;
        let planned = self
            .step
            .replaced
            .as_ref()
            .map(|it| (it.object_id, it.data_version));
        if found
            .as_ref()
            .map(|it| (it.row.object_id, it.row.data_version))
            == planned
        {
            return Ok(found);
        }
        let name = String::from_utf8_lossy(&self.step.name);
        Err(refuse::invalid(format!(
            "{name} keeps changing: stop its writer"
        )))
    }

    fn remove(&self, apply: &mut Apply<'_>) -> Result<()> {
        let Some(found) = self.replaced(apply)? else {
            return Ok(());
        };
        let request = UnlinkRequest {
            dir: Some(self.dir),
            name: self.step.name.clone(),
            directory: namespace::is_dir(&found.row),
            holders: self
                .step
                .replaced
                .as_ref()
                .and_then(|it| it.holders.clone()),
            ..Default::default()
        };
        inode::unlink::apply(&request, apply)?;
        // The exemption of an unlink would cover the other steps too.
        apply.usage.is_exempt = false;
        Ok(())
    }

    fn link(&self, apply: &mut Apply<'_>, object: u64) -> Result<()> {
        self.remove(apply)?;
        let request = LinkRequest {
            source: Some(self.reference(object)),
            dir: Some(self.dir),
            name: self.step.name.clone(),
            known_dir: None,
        };
        inode::link::apply(&request, apply).map(drop)
    }

    fn fetch(&self, apply: &mut Apply<'_>, object: u64) -> Result<()> {
        let occupant = namespace::child(apply, &self.dir, &self.step.name)?;
        // An earlier exchange may have brought it here.
        if occupant
            .as_ref()
            .is_some_and(|it| it.row.object_id == object)
        {
            return Ok(());
        }
        let found = namespace::find(apply, &self.reference(object))?;
        let (Slot::Directory(key) | Slot::File(key)) = &found.slot else {
            return Err(refuse::stale(object));
        };
        let from = self.dir.with_parent(key.parent());
        apply.check_reachable(&from)?;
        if namespace::is_dir(&found.row) {
            // The rename reads the link balance of the directory.
            usage::settle(apply)?;
        }
        let request = RenameRequest {
            from_dir: Some(from),
            from_name: key.name().to_vec().into(),
            to_dir: Some(self.dir),
            to_name: self.step.name.clone(),
            exchange: occupant.is_some(),
            ..Default::default()
        };
        inode::rename::apply(&request, apply).map(drop)
    }

    /// A step without a name means the directory itself.
    fn set_attributes(&self, apply: &mut Apply<'_>, wanted: &InodeRow) -> Result<()> {
        let live = match self.step.name.is_empty() {
            true => namespace::directory(apply, &self.dir)?,
            false => namespace::find(apply, &self.reference(wanted.object_id))?,
        };
        if !namespace::is_dir(&live.row) && live.row.data_version != wanted.data_version {
            return Err(refuse::stale(wanted.object_id));
        }
        let mut row = attributes::merged(&live.row, wanted, self.bucket);
        // Rights that are in force already stay.
        if !row.has_rights_of(&live.row) && row.object_id != self.dir.bucket_id {
            attributes::restrict(&mut row, self.job, self.bucket);
        }
        row.ctime_ns = apply.time_ns;
        fencing::check_and_stamp(&mut row.attribute_stamp, None, apply.command)?;
        let reference = self.reference(row.object_id);
        let at = (&live.slot, Some(&reference));
        journal::Rights::of(&live.row).record_change(apply, at, &row)?;
        apply.store(&live.slot, &row)
    }

    fn copy(&self, apply: &mut Apply<'_>, copy: &InodeCopy) -> Result<()> {
        let (dir, name) = (&self.dir, &self.step.name[..]);
        let mut row = self.filled(apply, copy)?;
        let was_retained = row.lock.take().is_some_and(|lock| lock.until.is_some());
        if copy.is_partial {
            self.stage(apply, row);
            return Ok(());
        }
        attributes::restrict(&mut row, self.job, self.bucket);
        if self.bucket.object_lock.is_some() && namespace::kind(&row) == InodeKind::File {
            row.lock = Some(Box::default());
            if was_retained || dir.is_object_store() {
                object_lock::on_upload(apply, dir, name, &mut row)?;
            }
        }
        let holders = self
            .step
            .replaced
            .as_ref()
            .and_then(|it| it.holders.as_ref());
        let replaced = self.replaced(apply)?;
        versions::supersede(apply, (dir, name), replaced, &mut row, holders)?;
        create::insert_entry(apply, dir, name, &mut row)?;
        match namespace::kind(&row) {
            InodeKind::File => journal::record_write(apply, (dir, name), &row, WriteSource::Copy)?,
            _ => journal::record(apply, JournalOperation::Create, (dir, name), &row)?,
        }
        match copy.quota {
            Some(quota) => self.limit(apply, row.id(), quota),
            None => Ok(()),
        }
    }

    /// Gives the new directory `id` its quota.
    fn limit(&self, apply: &mut Apply<'_>, id: ObjectId, quota: Quota) -> Result<()> {
        // Earlier steps have changed the bucket's row.
        let bucket = namespace::bucket(apply, &self.job.volume, &self.job.bucket)?;
        let row = namespace::directory_location(apply, self.dir.volume(), self.dir.bucket(), id)?
            .ok_or_else(|| refuse::no_directory(id.0))?;
        store_directory_quota(apply, bucket, (id, row), quota)
    }

    /// Returns the row of the copy, with the staged extents and those of this step.
    fn filled(&self, apply: &mut Apply<'_>, copy: &InodeCopy) -> Result<InodeRow> {
        let mut row = copy.row.clone().unwrap_or_default();
        (row.update_id, row.ctime_ns) = (apply.index, apply.time_ns);
        let staged = self.job.cursor.as_ref().and_then(|it| it.staged.as_ref());
        if staged.is_some_and(|it| it.object_id == row.object_id) {
            let staged = take_staged(apply, &self.dir, row.object_id)?
                .filter(|staged| staged.data_version == row.data_version)
                .ok_or_else(|| refuse::stale(row.object_id))?;
            (row.extents, row.extents_in_table) = (staged.extents, staged.extents_in_table);
            row.allocated = staged.allocated;
        }
        let (file, data_version) = (FileId::of(&self.dir, &row), row.data_version);
        let extents = commit::store_copied_extents(apply, file, &copy.extents)?;
        packing_queue::add(apply, &self.dir, &self.step.name, &row, &extents)?;
        let (until, holes) = (apply.index, Vec::new());
        file_map::change(
            apply,
            Referrer { file, until },
            &mut row,
            Change { holes, extents },
        )?;
        Ok(InodeRow {
            data_version,
            ..row
        })
    }

    /// Stores an incomplete copy as an orphan that only the job holds.
    fn stage(&self, apply: &mut Apply<'_>, row: InodeRow) {
        let key = InodeKey::of(&self.dir, row.id());
        let orphan = OrphanRow {
            version: ROW_VERSION,
            volume_id: self.dir.volume_id,
            bucket_id: self.dir.bucket_id,
            inode: Some(InodeRow {
                nlink: 0,
                mode: 0,
                acls: Vec::new(),
                xattrs: Vec::new(),
                ..row
            }),
            death: NEVER_LINKED,
            last_parent: self.dir.parent_id,
            last_name: self.step.name.clone(),
            ..Default::default()
        };
        apply.put(tables::ORPHAN, &key, &orphan);
    }
}
