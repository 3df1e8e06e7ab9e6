//! Reads a bounded part of the source's map, and prepares its extents for the target.

use ozone_model::Redundancy;
use ozone_om_schema::FileId;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{Extent, InodeKind, InodeRow, SourcePage};
use ozone_proto::om::Status;

use crate::error::{OmError, Result, refuse};
use crate::ops::inode::commit::store_copied_extents;
use crate::state::apply::Apply;
use crate::state::content::{extents, file_map};
use crate::state::namespace;
use crate::store::rows::Rows;

/// Maximum number of extents of a copy that must take a single command.
pub(crate) const MAX_EXTENTS: usize = 50_000;
/// Maximum number of extents in a page. The page of a snapshot travels in the log.
pub(super) const PAGE_EXTENTS: usize = 4096;
/// A page ends with the extent that brings its inline data to this many bytes.
const PAGE_INLINE: u64 = 1 << 20;

/// Returns the first page of the range `[from, to)`, which ends with the file at the latest.
pub(crate) fn read(
    rows: &impl Rows,
    (file, source): (FileId, &InodeRow),
    (from, to): (u64, u64),
) -> Result<SourcePage> {
    check_file(source)?;
    let to = to.min(source.size).max(from);
    let (mut found, more) = file_map::read(rows, file, source, from, to, PAGE_EXTENTS)?;
    let (count, mut inline) = (found.len(), 0);
    found.retain(|extent| {
        let has_room = inline < PAGE_INLINE;
        inline += extents::inline_length(extent);
        has_room
    });
    let last = found.last().filter(|_| more || found.len() < count);
    let end = last.map_or(to, extents::end);
    load_inline(rows, file, &mut found)?;
    Ok(SourcePage {
        bucket_id: file.bucket.0,
        snapshot: rows.snapshot(),
        inode: Some(InodeRow {
            extents: Vec::new(),
            xattrs: Vec::new(),
            ..source.clone()
        }),
        extents: found,
        end,
    })
}

/// Returns the page's extents in `[from, to)`, shifted to offset `at` of a file in `bucket`. Inline ones carry their data.
pub(super) fn extents_for(
    page: &SourcePage,
    (from, to): (u64, u64),
    (bucket, at): (BucketId, u64),
) -> Result<Vec<Extent>> {
    check_shareable(BucketId(page.bucket_id))?;
    check_shareable(bucket)?;
    let mut found = extents::slice(&page.extents, from, to);
    for extent in &mut found {
        let length = extent.stored_length() as usize;
        if let Some(Source::Inline(inline)) = &mut extent.source {
            inline.data.truncate(length);
        }
    }
    shift(&mut found, from, at);
    Ok(found)
}

/// Refuses a GDPR bucket. Its secrets must reach neither another file nor, with a page, the log.
pub(crate) fn check_shareable(bucket: BucketId) -> Result<()> {
    if bucket.is_gdpr() {
        return Err(cannot_share("a file in a GDPR bucket has its own secrets"));
    }
    Ok(())
}

/// Returns all extents of a live file in `[from, to)`, shifted to offset `at`. Copies their inline data to `target`.
pub(crate) fn share_all(
    apply: &mut Apply<'_>,
    (file, source): (FileId, &InodeRow),
    (from, to): (u64, u64),
    (target, at): (FileId, u64),
) -> Result<Vec<Extent>> {
    let (mut found, more) = file_map::read(apply, file, source, from, to, MAX_EXTENTS)?;
    if more {
        let message = format!("cannot copy a key with more than {MAX_EXTENTS} extents");
        return Err(refuse::invalid(message));
    }
    file_map::inline::count_copied(apply, &found)?;
    load_inline(apply, file, &mut found)?;
    shift(&mut found, from, at);
    store_copied_extents(apply, target, &found)
}

/// Refuses to share blocks that have another redundancy or encryption than `target` needs.
pub(crate) fn check_same_storage(
    source: &InodeRow,
    target: &InodeRow,
    shared: &[Extent],
) -> Result<()> {
    if source.encryption != target.encryption {
        return Err(cannot_share(
            "the source and the target differ in their encryption",
        ));
    }
    let has = Redundancy::of_row(source.replication);
    let needs = Redundancy::of_row(target.replication);
    let is_block = |extent: &Extent| matches!(extent.source, Some(Source::Block(_)));
    if has != needs && shared.iter().any(is_block) {
        return Err(cannot_share(&format!(
            "the source is stored as {has}, but the target as {needs}"
        )));
    }
    Ok(())
}

/// Returns the refusal that makes a client read and write the data.
pub(crate) fn cannot_share(reason: &str) -> OmError {
    let message = format!("{reason}: copy the data");
    OmError::refused(Status::NotSupportedOperation, message)
}

/// Refuses a source that is not a regular file.
pub(crate) fn check_file(source: &InodeRow) -> Result<()> {
    if namespace::kind(source) != InodeKind::File {
        let message = "only a file can be copied";
        return Err(OmError::refused(Status::NotAFile, message));
    }
    Ok(())
}

fn load_inline(rows: &impl Rows, file: FileId, map: &mut [Extent]) -> Result<()> {
    for extent in map {
        if let Some(Source::Inline(inline)) = &mut extent.source {
            // A slice would keep its whole value in memory.
            let data = file_map::inline_bytes(rows, file, inline, extent.length as usize)?;
            inline.data = data.to_vec().into();
            inline.rebase();
        }
    }
    Ok(())
}

fn shift(map: &mut [Extent], from: u64, at: u64) {
    for extent in map {
        extent.file_offset = (extent.file_offset - from).saturating_add(at);
    }
}
