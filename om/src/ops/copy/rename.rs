//! A rename in a bucket with versioning: a copy and a delete marker, in one command. Both keys keep their history.

use ozone_proto::namespace::{DirRef, InodeRow, OpenHolders, RenameRequest, RenameResponse};
use ozone_proto::om::{KeyArgs, Status};
use ozone_tables::FileId;

use super::page;
use crate::error::{OmError, Result, refuse};
use crate::ops::draft;
use crate::ops::key::commit::{put, with_content};
use crate::state::apply::{Apply, without_location};
use crate::state::assignment;
use crate::state::content::etag;
use crate::state::namespace::{self, Slot, StoredInode, unlink};
use crate::store::layout_version::Feature;

/// The reply has the object id of the target. Fails with `CROSS_DEVICE` if the caller has to copy the data.
pub(crate) fn apply(
    request: &RenameRequest,
    root: &DirRef,
    (source, target): (StoredInode, Option<StoredInode>),
    apply: &mut Apply<'_>,
) -> Result<RenameResponse> {
    if request.exchange || request.whiteout {
        return Err(refuse::invalid(
            "a bucket with versioning supports only plain renames",
        ));
    }
    if request.no_replace && target.is_some() {
        return Err(refuse::exists(&request.to_name));
    }
    if request.from_name == request.to_name {
        return Ok(RenameResponse {
            object_id: source.row.object_id,
            ..Default::default()
        });
    }
    let object_id = if apply.command.layout.has(Feature::Drafts) {
        move_inode(request, root, source.row, apply)?
    } else {
        let object_id = copy(request, root, &source.row, apply)?;
        unlink::drop_name(apply, root, &request.from_name, source, None)?;
        object_id
    };
    let parent = without_location(apply.touch_directory(root, 0)?);
    Ok(RenameResponse {
        object_id,
        replaced_id: target.map_or(0, |it| it.row.object_id),
        from_parent: parent.clone(),
        to_parent: parent,
        ..Default::default()
    })
}

/// Leaves the copy in the history of the source, so that open descriptors and locks follow the file. Returns its id.
fn move_inode(
    request: &RenameRequest,
    root: &DirRef,
    mut row: InodeRow,
    apply: &mut Apply<'_>,
) -> Result<u64> {
    let copy = draft::leave_copy(apply, root, &request.from_name, &mut row)?;
    let unseen = OpenHolders {
        object_id: copy.row.object_id,
        sessions: Vec::new(),
    };
    unlink::drop_name(apply, root, &request.from_name, copy, Some(&unseen))?;
    (row.has_moved, row.ctime_ns) = (true, apply.time_ns);
    draft::install(
        apply,
        root,
        &request.to_name,
        &mut row,
        request.holders.as_ref(),
    )?;
    Ok(row.object_id)
}

/// The rule of release 0.4.0: the target gets the copy. Returns its object id.
fn copy(
    request: &RenameRequest,
    root: &DirRef,
    source: &InodeRow,
    apply: &mut Apply<'_>,
) -> Result<u64> {
    let bucket = namespace::bucket_by_id(apply, root.volume(), root.bucket())?
        .ok_or_else(|| refuse::no_directory(root.bucket_id))?;
    let args = KeyArgs {
        volume_name: bucket.volume,
        bucket_name: bucket.name,
        key_name: String::from_utf8_lossy(&request.to_name).into_owned(),
        holders: request.holders.clone(),
        ..Default::default()
    };
    let new = InodeRow {
        object_id: apply.next_id()?,
        extents: Vec::new(),
        extents_in_table: false,
        allocated: 0,
        replication: assignment::awaited_by(apply, root, source)?.or(source.replication),
        lock: None,
        acls: Vec::new(),
        metadata: etag::metadata(source, apply.command.layout),
        uploaded: etag::parts(source),
        ..source.clone()
    };
    let (from, to) = (FileId::of(root, source), FileId::of(root, &new));
    let extents =
        page::share_all(apply, (from, source), (0, source.size), (to, 0)).map_err(|error| {
            match error.status() {
                Status::InvalidRequest => OmError::refused(
                    Status::CrossDevice,
                    format!("{}: copy the key, and delete it", error.message()),
                ),
                _ => error,
            }
        })?;
    apply.command.count_items_read(extents.len());
    let new = with_content(&args, new, (source.size, extents), root, apply)?;
    // Unlike a copy, a renamed key keeps its rights and its modification time.
    let row = InodeRow {
        mode: source.mode,
        uid: source.uid,
        gid: source.gid,
        owner: source.owner.clone(),
        acls: source.acls.clone(),
        xattrs: source.xattrs.clone(),
        mtime_ns: source.mtime_ns,
        ..put(&args, root, &[&request.to_name[..]], new, apply)?
    };
    apply.store(
        &Slot::Key {
            dir: *root,
            name: request.to_name.to_vec(),
        },
        &row,
    )?;
    Ok(row.object_id)
}
