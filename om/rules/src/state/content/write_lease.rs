//! Write leases: the files that hsync has published while their keys stay open (docs/design/data-path.md).
//!
//! Such a file only grows, and no mount has a lease on its row. Its growth therefore invalidates nothing. It must not:
//! a kernel discards a size that an invalidation overtakes.

use std::collections::HashSet;

use ozone_model::ContentUsage;
use ozone_om_schema::{FileId, WriteLeaseKey};
use ozone_proto::ids::VolumeId;
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{DirRef, Extent, InodeRow, WriteLeaseRow};
use ozone_proto::om::Status;

use super::extents;
use super::file_map::{self, Change};
use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::arrival;
use crate::state::journal;
use crate::state::limits;
use crate::state::namespace::{self, Slot, links, locations, unlink};
use crate::state::object_lock;
use crate::store::rows::Rows;
use crate::tables;

/// The lease on one file.
#[derive(Debug, Clone)]
pub struct WriteLease {
    pub file: FileId,
    pub row: WriteLeaseRow,
}

impl From<(WriteLeaseKey, WriteLeaseRow)> for WriteLease {
    fn from((WriteLeaseKey { file }, row): (WriteLeaseKey, WriteLeaseRow)) -> Self {
        Self { file, row }
    }
}

impl WriteLease {
    pub fn find(rows: &impl Rows, file: FileId) -> Result<Option<Self>> {
        let row = tables::WRITE_LEASE.get(rows, &WriteLeaseKey::new(file))?;
        Ok(row.map(|row| Self { file, row }))
    }

    /// Whether `extent` is a version of the tail.
    pub fn has_tail(&self, extent: Option<&Extent>) -> bool {
        let place = |it: &Extent| extents::in_block(it).map(|(block, _)| (block, it.file_offset));
        self.row.tail.as_ref().map(place) == extent.map(place)
    }

    /// Returns a directory of the file, or `None` if the file was deleted or replaced.
    pub fn directory(&self, rows: &impl Rows) -> Result<Option<DirRef>> {
        let found = locations::find_file_in(rows, VolumeId(self.row.volume_id), self.file)?;
        Ok(match found.map(|found| found.slot) {
            Some(Slot::Inode(_)) => {
                links::first(rows, self.file)?.map(|(parent, _)| self.root().with_parent(parent))
            }
            Some(Slot::File(key)) => {
                let dir = self.root().with_parent(key.parent());
                match namespace::check_reachable(rows, &dir, &mut HashSet::new()) {
                    Err(gone) if gone.status() == Status::DirectoryNotFound => None,
                    Err(fault) if !fault.is_refusal() => return Err(fault),
                    _ => Some(dir),
                }
            }
            _ => None,
        })
    }

    /// Refuses the commands of a writer that has lost its lease or its file.
    pub fn check_held(&self, rows: &impl Rows, key: &str) -> Result<()> {
        if self.directory(rows)?.is_none() {
            let message = format!("{key} was deleted or replaced while it was written");
            return Err(OmError::refused(Status::KeyNotFound, message));
        }
        if self.row.fenced {
            let message =
                format!("another client has recovered the lease of {key}: write to a new file");
            return Err(OmError::refused(Status::KeyUnderLeaseRecovery, message));
        }
        Ok(())
    }

    /// Maps `added` into the file, if it still exists. Extents may repeat bytes that the file has: after a lost reply,
    /// the writer sends committed bytes to another block.
    pub fn extend(&mut self, apply: &mut Apply<'_>, mut added: Vec<Extent>) -> Result<()> {
        added.retain(|extent| extent.length > 0);
        let (root, file) = (self.root(), self.file);
        let reach = limits::file_size(added.iter().map(extents::end).max().unwrap_or(0))?;
        self.row.grown_ms = apply.time_ms();
        self.change_inode(apply, |apply, slot, row| {
            let (referrer, before) = (unlink::referrer(apply, file, slot)?, row.content_usage());
            let change = Change {
                holes: Vec::new(),
                extents: added,
            };
            file_map::change(apply, referrer, row, change)?;
            if reach > row.size {
                (row.size, row.mtime_ns, row.ctime_ns) = (reach, apply.time_ns, apply.time_ns);
                arrival::record_edit(apply, row, false);
                // Set-uid and set-gid were granted to the earlier content.
                row.mode &= !0o6000;
            }
            apply.account_content(&root, slot, before, row)
        })
    }

    pub fn store(&self, apply: &mut Apply<'_>) {
        apply.put(
            tables::WRITE_LEASE,
            &WriteLeaseKey::new(self.file),
            &self.row,
        );
    }

    /// Makes the file an ordinary one. The caller removes the open key.
    pub fn end(&self, apply: &mut Apply<'_>) -> Result<()> {
        apply.delete(tables::WRITE_LEASE, &WriteLeaseKey::new(self.file));
        self.change_inode(apply, |apply, slot, row| {
            row.hsync_client = 0;
            object_lock::on_close(apply, slot, row)?;
            journal::record_at(apply, JournalOperation::Write, (slot, None), row)
        })
    }

    fn change_inode(
        &self,
        apply: &mut Apply<'_>,
        change: impl FnOnce(&mut Apply<'_>, &Slot, &mut InodeRow) -> Result<()>,
    ) -> Result<()> {
        let Some(mut found) =
            locations::find_file_in(apply, VolumeId(self.row.volume_id), self.file)?
        else {
            return Ok(());
        };
        change(apply, &found.slot, &mut found.row)?;
        found.row.update_id = apply.index;
        let invalidations = apply.changes.len();
        apply.store(&found.slot, &found.row)?;
        apply.changes.truncate(invalidations);
        Ok(())
    }

    fn root(&self) -> DirRef {
        DirRef::root(VolumeId(self.row.volume_id), self.file.bucket)
    }
}

/// Refuses other writers while the file has a write lease.
pub fn check_absent(row: &InodeRow) -> Result<()> {
    if row.hsync_client == 0 {
        return Ok(());
    }
    Err(OmError::refused(
        Status::KeyUnderLeaseSoftLimitPeriod,
        "a Hadoop client is still writing the file: wait for its close, or run `ozone admin om lease recover`",
    ))
}
