//! Sources in snapshots. Apply reads no checkpoint, so the leader checks the caller's rights there and puts the page into
//! the command.
//!
//! A checkpoint also has rows of files that were deleted before it. The snapshot does not keep their blocks, so a source
//! must be reachable by its name.

use std::collections::{BTreeMap, HashSet};

use ozone_om_schema::FileId;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{InodeRef, SourcePage};
use ozone_proto::om::CopyKeyRequest;

use super::page;
use crate::access::rights::Right;
use crate::access::{AsOf, READ_TAGS};
use crate::error::{Result, refuse};
use crate::ops::operation::Prepare;
use crate::state::apply::Apply;
use crate::state::content::{block_refs, block_usage, etag, extents};
use crate::state::namespace::{self, key_path};
use crate::state::principal::Principal;
use crate::state::snapshots;
use crate::state::target::Target;

/// Returns the first page of `range` of a file in a snapshot.
pub(super) async fn page_of_inode(
    ctx: &Prepare<'_>,
    source: InodeRef,
    range: (u64, u64),
) -> Result<SourcePage> {
    let (state, principal) = (ctx.leader.state.clone(), ctx.principal());
    ctx.leader.tenure.read_barrier().await?;
    let page = ctx.leader.read(move |store| {
        let dir = namespace::dir_of(source.dir.as_ref())?;
        let live = store.view();
        let snapshot = snapshots::at(&live, dir.bucket(), dir.snapshot)?;
        let checkpoint = state.checkpoints.open(&snapshot, &live)?;
        let rows = AsOf {
            snapshot: &checkpoint,
            live: &live,
        };
        let target = Target::Inode(Some(&source));
        check_read(principal.as_ref(), target, None, &rows)?;
        namespace::check_reachable(&checkpoint, dir, &mut HashSet::new())?;
        let found = namespace::child(&checkpoint, dir, &source.name)?
            .filter(|found| found.row.object_id == source.object_id)
            .ok_or_else(|| refuse::stale(source.object_id))?;
        let file = FileId::of(dir, &found.row);
        page::check_shareable(file.bucket)?;
        page::read(&checkpoint, (file, &found.row), range)
    });
    page.await
}

/// Returns the first page of `range` of the request's source, which is a key below `.snapshot`.
pub(super) async fn page_of_key(
    ctx: &Prepare<'_>,
    request: &CopyKeyRequest,
    range: (u64, u64),
) -> Result<SourcePage> {
    let (state, principal) = (ctx.leader.state.clone(), ctx.principal());
    let source = Box::new(request.source.clone());
    let copies_tags = !request.replace_tags() && request.key_args.multipart_upload_id.is_none();
    ctx.leader.tenure.read_barrier().await?;
    let page = ctx.leader.read(move |store| {
        let (name, key) = snapshots::reads::split(&source.key_name).unwrap_or_default();
        let live = store.view();
        let snapshot = snapshots::find(&live, &source.volume_name, &source.bucket_name, name)?;
        let checkpoint = state.checkpoints.open(&snapshot, &live)?;
        let rows = AsOf {
            snapshot: &checkpoint,
            live: &live,
        };
        let target = Target::key(&source);
        check_read(principal.as_ref(), target, None, &rows)?;
        let root = namespace::root_of(&checkpoint, &snapshot.volume, &snapshot.bucket)?;
        let (_, _, found) = key_path::resolve(&checkpoint, &root, key)?
            .ok_or_else(|| key_path::not_found(&source.key_name))?;
        etag::check_conditions(&source, Some(&found.row))?;
        if copies_tags && !found.row.tags.is_empty() {
            check_read(principal.as_ref(), target, Some(READ_TAGS), &rows)?;
        }
        let file = FileId::of(&root, &found.row);
        page::check_shareable(file.bucket)?;
        page::read(&checkpoint, (file, &found.row), range)
    });
    page.await
}

/// Returns the page of a command. Refuses it if its snapshot has been deleted since, which may have freed the ranges.
pub(super) fn still_pinned(page: Option<&SourcePage>, apply: &Apply<'_>) -> Result<SourcePage> {
    let page = page.ok_or_else(|| refuse::invalid("the command lacks the page of its source"))?;
    snapshots::at(apply, BucketId(page.bucket_id), page.snapshot)?;
    if !is_in_place(page, apply)? {
        return Err(page::cannot_share("compaction has just moved the source"));
    }
    Ok(page.clone())
}

/// Whether the blocks of a page still have its ranges. The snapshot keeps only the places to which they have moved.
fn is_in_place(page: &SourcePage, apply: &Apply<'_>) -> Result<bool> {
    let mut by_block = BTreeMap::<_, Vec<_>>::new();
    for (block, range) in page.extents.iter().filter_map(extents::in_block) {
        by_block.entry(block).or_default().push(range);
    }
    for (block, ranges) in by_block {
        let trimmed = block_usage::trimmed(apply, block)?;
        if !block_refs::may_refer(apply, block)? || ranges.iter().any(|it| trimmed.overlaps(it)) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn check_read(
    principal: Option<&Principal>,
    target: Target<'_>,
    action: Option<&str>,
    rows: &AsOf<'_>,
) -> Result<()> {
    if let Some(principal) = principal {
        principal.check(|visit| visit(Right::Read, target), action, rows)?;
    }
    Ok(())
}
