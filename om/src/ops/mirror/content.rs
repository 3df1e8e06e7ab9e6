//! The content and the attributes of a received inode.

use ozone_model::{ContentUsage, acl};
use ozone_om_schema::FileId;
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{DirRef, InodeRow, ReceivedData};

use crate::error::{Result, refuse};
use crate::ops::inode::commit;
use crate::state::apply::Apply;
use crate::state::arrival;
use crate::state::content::file_map::{self, Change};
use crate::state::content::{etag, extents, packing_queue};
use crate::state::journal;
use crate::state::limits;
use crate::state::namespace::{self, StoredInode, locations, unlink};
use crate::store::layout_version::Feature;

/// Adds data to a file that is incomplete in the round that `began`.
pub(super) fn write(
    apply: &mut Apply<'_>,
    root: &DirRef,
    began: u64,
    data: &ReceivedData,
) -> Result<()> {
    let unexpected = || refuse::invalid("the round expects no data for this file");
    let request = data.commit.as_ref().ok_or_else(unexpected)?;
    let (location, dir) = namespace::ref_of(request.r#ref.as_ref())?;
    commit::check_session(apply, request.session)?;
    let StoredInode { slot, mut row } = namespace::find(apply, location)?;
    let is_intact = dir.bucket_id == root.bucket_id && request.expected_data_version.is_none();
    let receipt = row
        .receipt
        .as_mut()
        .filter(|it| is_intact && it.began == began)
        .ok_or_else(unexpected)?;
    (receipt.offset, receipt.is_complete) = (request.size, data.row.is_some());

    let (file, before) = (FileId::of(dir, &row), row.content_usage());
    let extents = commit::store_extents(apply, file, &request.extents, request.session)?;
    packing_queue::add(apply, dir, &location.name, &row, &extents)?;
    let holes = request
        .holes
        .iter()
        .map(|it| (it.offset, it.offset.saturating_add(it.length)));
    let mut holes: Vec<_> = holes.collect();
    let reach = extents.iter().map(extents::end).max().unwrap_or(0);
    let size = data
        .row
        .as_ref()
        .map_or(row.size.max(reach), |source| source.size);
    if reach > limits::file_size(size)? {
        return Err(refuse::invalid(format!(
            "the file has {size} bytes, but its data ends at {reach}"
        )));
    }
    holes.extend((size < row.size).then_some((size, u64::MAX)));
    let referrer = unlink::referrer(apply, file, &slot)?;
    file_map::change(apply, referrer, &mut row, Change { holes, extents })?;
    row.size = size;
    if let Some(source) = &data.row {
        row = with_attributes(apply, row, source);
        journal::record_at(
            apply,
            JournalOperation::Write,
            (&slot, Some(location)),
            &row,
        )?;
    }
    locations::set_key(apply, &row, dir, &location.name);
    apply.account_content(dir, &slot, before, &row)?;
    apply.store(&slot, &row)
}

/// Closes a file with old bytes, if its rights or its path change with its content: the new ones may not fit those bytes.
/// Returns whether it has done so.
pub(super) fn close_outdated(row: &mut InodeRow, source: &InodeRow, has_moved: bool) -> bool {
    let is_same = (row.mode & 0o7777, row.uid, row.gid)
        == (source.mode & 0o7777, source.uid, source.gid)
        && (&row.acls, &row.xattrs) == (&source.acls, &source.xattrs);
    let closes = has_moved || !is_same;
    if closes {
        row.mode &= if row.uid == source.uid { 0o700 } else { 0 };
        row.acls.clear();
        row.xattrs.retain(|it| it.name != acl::ACCESS);
        row.receipt.take_if(|it| it.is_complete);
        row.receipt.get_or_insert_default().is_closed = true;
    }
    closes
}

/// Like [`close_outdated`], for the last good copy of a file that arrives as a draft.
pub(super) fn close_old_copy(
    apply: &mut Apply<'_>,
    copy: Option<StoredInode>,
    source: &InodeRow,
    has_moved: bool,
) -> Result<()> {
    // Another file with further names lives on, and gets its rights through those.
    if let Some(StoredInode { slot, mut row }) = copy
        && row.kind == source.kind
        && (row.nlink <= 1 || row.btime_ns == source.btime_ns)
        && close_outdated(&mut row, source, has_moved)
    {
        apply.store(&slot, &row)?;
    }
    Ok(())
}

/// Returns `row`, whose content equals that of `source`, with the attributes of `source`.
pub(super) fn with_attributes(apply: &Apply<'_>, row: InodeRow, source: &InodeRow) -> InodeRow {
    let mut row = InodeRow {
        mode: source.mode & 0o7777,
        uid: source.uid,
        gid: source.gid,
        owner: source.owner.clone(),
        atime_ns: source.atime_ns,
        mtime_ns: source.mtime_ns,
        ctime_ns: source.ctime_ns,
        btime_ns: source.btime_ns,
        arrival_ms: arrival::of_mirrored(apply, source),
        kept_date_ms: arrival::kept(apply, source.kept_date_ms.min(apply.command.now().wall_ms)),
        xattrs: source.xattrs.clone(),
        acls: source.acls.clone(),
        tags: source.tags.clone(),
        metadata: etag::metadata(source),
        uploaded: etag::parts(source).map(Box::new),
        checksum: etag::checksum(source),
        implied: source.implied,
        kept: source.kept,
        follows_parent: source.follows_parent,
        preallocated: source.preallocated.min(limits::MAX_FILE),
        ..row
    };
    if apply.command.layout.has(Feature::Imports)
        && etag::is_secret(row.encryption.as_deref())
        && let Some(receipt) = &mut row.receipt
    {
        receipt.public_etag = source.public_etag();
    }
    row.set_closed(source.is_closed());
    etag::bind(&mut row);
    row
}
