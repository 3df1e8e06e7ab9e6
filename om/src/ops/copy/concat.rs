//! Concat: moves the extents of several files to the end of another, and removes their names, in one command.
//!
//! The caller has just looked the sources up, which has recalled their buffered writes. Later writes are lost, as with
//! an unlink.

use ozone_om_schema::FileId;
use ozone_proto::namespace::{CommitRequest, ConcatRequest, ConcatResponse, DirRef, InodeRef};
use ozone_proto::om::Status;

use super::page::{self, MAX_EXTENTS};
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse};
use crate::ops::inode::commit;
use crate::ops::operation::{
    ContentAccess, Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::write_lease;
use crate::state::limits;
use crate::state::namespace::{self, StoredInode, bucket_layout, kept_files, unlink};
use crate::state::target::Target;

const MAX_SOURCES: usize = 1000;

impl Operation for ConcatRequest {
    type Reply = ConcatResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::All),
        ..Verb::write(
            Access::Right(Right::Write),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Inode(self.target.as_ref()));
        for source in &self.sources {
            targets.need(Right::Read, Target::Inode(Some(source)));
            targets.add_with(
                Right::Delete,
                Target::Entry(source.dir.as_ref(), &source.name),
            );
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.sources.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for ConcatRequest {
    fn validate(&self) -> Result<()> {
        match self.sources.len() {
            1..=MAX_SOURCES => Ok(()),
            count => Err(refuse::invalid(format!(
                "a concatenation of {count} sources: expected 1 to {MAX_SOURCES}"
            ))),
        }
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        self.holders.clear();
        for source in &self.sources {
            let removed = ctx.leader.child(source.dir, source.name.to_vec()).await?;
            self.holders
                .push(ctx.begin_unlink(removed).unwrap_or_default());
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let (location, bucket) = namespace::ref_of(self.target.as_ref())?;
        bucket_layout::of(bucket).check_filesystem()?;
        let target = named_file(apply, location, bucket)?.1.row;
        let file = FileId::of(bucket, &target);
        let mut change = CommitRequest {
            r#ref: self.target.clone(),
            size: target.size,
            ..Default::default()
        };
        for source in &self.sources {
            if source.object_id == target.object_id {
                return Err(refuse::invalid("a file cannot be concatenated with itself"));
            }
            let (dir, StoredInode { row, .. }) = named_file(apply, source, bucket)?;
            let end = limits::file_size(change.size.saturating_add(row.size))?;
            let shared = page::share_all(
                apply,
                (FileId::of(&dir, &row), &row),
                (0, row.size),
                (file, change.size),
            )?;
            page::check_same_storage(&row, &target, &shared)?;
            change.extents.extend(shared);
            change.size = end;
            if change.extents.len() > MAX_EXTENTS {
                return Err(refuse::invalid(format!(
                    "the sources have more than {MAX_EXTENTS} extents: concatenate fewer at a time"
                )));
            }
        }
        commit::write(&change, apply, |_, _, stored| Ok(stored.to_vec()))?;
        for (at, source) in self.sources.iter().enumerate() {
            let (dir, found) = named_file(apply, source, bucket)?;
            kept_files::without(apply, |apply| {
                unlink::drop_name(apply, &dir, &source.name, found, self.holders.get(at))
            })?;
            apply.touch_directory(&dir, 0)?;
        }
        Ok(ConcatResponse {})
    }
}

/// Returns a regular file in the bucket of `within` that still has its name, and its directory.
fn named_file(
    apply: &mut Apply<'_>,
    file: &InodeRef,
    within: &DirRef,
) -> Result<(DirRef, StoredInode)> {
    let dir = *namespace::dir_of(file.dir.as_ref())?;
    if (dir.volume_id, dir.bucket_id) != (within.volume_id, within.bucket_id) {
        return Err(OmError::refused(
            Status::CrossDevice,
            "only files of one bucket can be concatenated",
        ));
    }
    let found = namespace::child(apply, &dir, &file.name)?
        .filter(|found| found.row.object_id == file.object_id);
    let found = found.ok_or_else(|| refuse::stale(file.object_id))?;
    page::check_file(&found.row)?;
    write_lease::check_absent(&found.row)?;
    apply.check_reachable(&dir)?;
    Ok((dir, found))
}
