//! CopyRange: replaces a range of a file by one page of another file, like copy_file_range(2).
//!
//! The caller has the source open, so no other responsive session buffers writes to it.

use ozone_om_schema::FileId;
use ozone_proto::namespace::{
    ByteRange, CommitRequest, CopyRangeRequest, CopyRangeResponse, Extent, InodeRef, SourcePage,
};

use super::page::{self, PAGE_EXTENTS};
use super::snapshot;
use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::leader::grants::Leasable;
use crate::ops::inode::commit::{self, store_copied_extents};
use crate::ops::operation::{
    ContentAccess, Operation, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::{extents, file_map};
use crate::state::target::Target;
use crate::state::{limits, namespace};

impl Operation for CopyRangeRequest {
    type Reply = CopyRangeResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        content: Some(ContentAccess::All),
        ..Verb::write(Access::Right(Right::Write), RowBound::Limited, Space::Takes)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.session));
        match source_in_snapshot(self) {
            // The runner refuses a write that names a snapshot.
            Some(source) => targets.name(Target::ObjectId(source.object_id)),
            None => targets.add_with(Right::Read, Target::Inode(self.source.as_ref())),
        }
        targets.add(Target::Inode(self.target.as_ref()));
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(&mut reply.inode))
    }
}

impl WriteOperation for CopyRangeRequest {
    fn validate(&self) -> Result<()> {
        limits::check_label(&self.writer)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        ctx.refresh_location(self.target.as_mut());
        crate::ops::draft::downloads::keep(ctx, self.target.as_ref()).await?;
        self.page = None;
        if let Some(source) = source_in_snapshot(self).cloned() {
            let page = snapshot::page_of_inode(ctx, source, source_range(self));
            self.page = Some(Box::pin(page).await?.into());
        } else {
            ctx.refresh_location(self.source.as_mut());
        }
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

fn source_in_snapshot(request: &CopyRangeRequest) -> Option<&InodeRef> {
    let source = request.source.as_ref();
    source.filter(|source| source.dir.is_some_and(|dir| dir.snapshot != 0))
}

fn source_range(request: &CopyRangeRequest) -> (u64, u64) {
    let from = request.source_offset;
    (from, from.saturating_add(request.length))
}

fn source_page(request: &CopyRangeRequest, apply: &Apply<'_>) -> Result<SourcePage> {
    if source_in_snapshot(request).is_some() {
        return snapshot::still_pinned(request.page.as_deref(), apply);
    }
    let (source, dir) = namespace::ref_of(request.source.as_ref())?;
    let row = namespace::find(apply, source)?.row;
    page::read(apply, (FileId::of(dir, &row), &row), source_range(request))
}

fn apply(request: &CopyRangeRequest, apply: &mut Apply<'_>) -> Result<CopyRangeResponse> {
    let mut page = source_page(request, apply)?;
    let (from, at) = (request.source_offset, request.target_offset);
    let length = page.end.saturating_sub(from);
    if length == 0 {
        return Ok(CopyRangeResponse::default());
    }
    limits::check_file_range(at, length)?;
    let (location, dir) = namespace::ref_of(request.target.as_ref())?;
    let target = namespace::find(apply, location)?.row;
    let file = FileId::of(dir, &target);
    // The replaced extents cost as much as the new ones.
    let (old, more) = file_map::read(apply, file, &target, at, at + length, PAGE_EXTENTS)?;
    let last = old.last().filter(|_| more);
    let end = last.map_or(at + length, extents::end);
    let copied = end - at;
    let shared = page::extents_for(&page, (from, from + copied), (file.bucket, at))?;
    let source = page.inode.take().unwrap_or_default();
    page::check_same_storage(&source, &target, &shared)?;
    let change = CommitRequest {
        r#ref: request.target.clone(),
        holes: gaps(&shared, at, end),
        extents: shared,
        size: end,
        session: request.session,
        writer: request.writer.clone(),
        ..Default::default()
    };
    let inode = commit::write(&change, apply, store_copied_extents)?.inode;
    Ok(CopyRangeResponse { inode, copied })
}

/// Returns the parts of `[from, to)` that `map` does not cover.
fn gaps(map: &[Extent], from: u64, to: u64) -> Vec<ByteRange> {
    let starts = std::iter::once(from).chain(map.iter().map(extents::end));
    let ends = map.iter().map(|extent| extent.file_offset).chain([to]);
    let gaps = starts.zip(ends).filter(|(start, end)| start < end);
    gaps.map(|(offset, end)| ByteRange {
        offset,
        length: end - offset,
    })
    .collect()
}
