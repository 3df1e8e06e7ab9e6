//! A rename in a bucket with versioning: a copy and a delete marker, in one command. Both keys keep their history,
//! except for a temporary name.

use ozone_proto::journal::WriteSource;
use ozone_proto::namespace::{DirRef, InodeRow, OpenHolders, RenameRequest, RenameResponse};

use crate::error::{Result, refuse};
use crate::ops::draft;
use crate::state::apply::{Apply, without_location};
use crate::state::journal;
use crate::state::namespace::{StoredInode, kept_files, unlink, versions};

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
    let object_id = move_inode(request, root, source.row, apply)?;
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
    let is_temporary = versions::withdraw_temporary(apply, root, &request.from_name, &mut row)?;
    if !is_temporary {
        let copy = draft::leave_copy(apply, root, &request.from_name, &mut row)?;
        let unseen = OpenHolders {
            object_id: copy.row.object_id,
            sessions: Vec::new(),
        };
        kept_files::without(apply, |apply| {
            unlink::drop_name(apply, root, &request.from_name, copy, Some(&unseen))
        })?;
    }
    (row.has_moved, row.ctime_ns) = (true, apply.time_ns);
    draft::install(
        apply,
        root,
        &request.to_name,
        &mut row,
        request.holders.as_ref(),
    )?;
    let to = (root, &request.to_name[..]);
    match is_temporary {
        true => journal::record_rename(apply, (root, &request.from_name), to, &row, None)?,
        false => journal::record_write(apply, to, &row, WriteSource::Copy)?,
    }
    Ok(row.object_id)
}
