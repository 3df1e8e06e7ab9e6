//! The short path for most files of a clone. No client changes or caches a hidden bucket, so a new file needs no lookup
//! and no invalidation, and the files of one command count their blocks together.

use ozone_model::ContentUsage;
use ozone_om_schema::FileId;
use ozone_proto::namespace::{BucketRow, DirRef, InodeRow};
use ozone_proto::restore::{InodeCopy, RestoreJob, RestoreStep};

use super::super::attributes;
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::arrival;
use crate::state::content::block_refs::NewReferences;
use crate::state::content::extents;
use crate::state::content::file_map::MAX_ROW_EXTENTS;
use crate::state::namespace::{self, bucket_layout, locations};
use crate::state::usage;

/// The files of one command.
pub(crate) struct NewFiles<'a> {
    job: &'a RestoreJob,
    bucket: &'a BucketRow,
    references: NewReferences,
}

impl<'a> NewFiles<'a> {
    pub(crate) fn new(job: &'a RestoreJob, bucket: &'a BucketRow) -> Self {
        Self {
            job,
            bucket,
            references: NewReferences::default(),
        }
    }

    /// Whether the copy is a whole file that needs nothing but its row and its block references.
    pub(crate) fn accepts(&self, copy: &InodeCopy) -> bool {
        let staged = self
            .job
            .cursor
            .as_ref()
            .and_then(|it| it.staged.as_ref())
            .map(|it| it.object_id);
        self.bucket.hidden
            && self.bucket.versioning.is_none()
            && !copy.is_partial
            && copy
                .row
                .as_ref()
                .is_some_and(|row| !namespace::is_dir(row) && Some(row.object_id) != staged)
            && copy.extents.len() <= MAX_ROW_EXTENTS
            && copy
                .extents
                .iter()
                .all(|it| extents::in_block(it).is_some())
    }

    pub(crate) fn add(
        &mut self,
        apply: &mut Apply<'_>,
        dir: &DirRef,
        step: &RestoreStep,
        copy: &InodeCopy,
    ) -> Result<()> {
        let name = &step.name[..];
        let mut row = InodeRow {
            update_id: apply.index,
            ctime_ns: apply.time_ns,
            lock: None,
            allocated: copy.extents.iter().map(|it| it.length).sum(),
            extents: copy.extents.clone(),
            ..copy.row.clone().unwrap_or_default()
        };
        arrival::record(apply, &mut row);
        row.kept_date_ms = arrival::kept(apply, step.kept_date_ms);
        attributes::restrict(&mut row, self.job, self.bucket);
        bucket_layout::of(dir)
            .row_key(&*apply, dir, name)?
            .put(&mut apply.rows, &row);
        locations::set(apply, row.id(), dir, name);
        locations::set_key(apply, &row, dir, name);
        namespace::prefixes::index::add_parents(apply, dir, name)?;
        apply.account(dir, usage::of_name(false) + row.content_usage());
        self.references.add(FileId::of(dir, &row), &row);
        Ok(())
    }

    pub(crate) fn finish(self, apply: &mut Apply<'_>) -> Result<()> {
        self.references.write(apply)
    }
}
