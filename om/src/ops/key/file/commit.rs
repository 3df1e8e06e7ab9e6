//! CommitKey for a file: publishes it in the directory in which it was opened.

use ozone_common::ids::BlockId;
use ozone_proto::journal::WriteSource;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{DirRef, Extent, InodeRow};
use ozone_proto::om::{CommitKeyRequest, CommitKeyResponse, KeyArgs, Status};

use super::hsync;
use crate::error::{OmError, Result, refuse};
use crate::ops::key::commit::{self, from_locations, with_content};
use crate::state::apply::Apply;
use crate::state::content::extents;
use crate::state::encryption;
use crate::state::limits;
use crate::state::namespace::{self, key_path};
use crate::state::open_keys::OpenedKey;

pub(crate) fn apply(
    request: &CommitKeyRequest,
    opened: OpenedKey,
    apply: &mut Apply<'_>,
) -> Result<CommitKeyResponse> {
    if request.recovery() {
        return Err(refuse::invalid(
            "the OM closes a recovered file itself: use RecoverLease",
        ));
    }
    let args = &request.key_args;
    if let Some(lease) = opened.lease(apply)? {
        hsync::proceed(request, &opened, lease, apply)?;
    } else if request.abandon() {
        opened.remove(apply, &[])?;
    } else if request.hsync() {
        return hsync::begin(args, opened, apply);
    } else {
        let content = content(args, &opened, apply)?;
        check_size(args, &content)?;
        publish(args, &opened, content.clone(), apply)?;
        opened.remove(apply, &content)?;
    }
    Ok(CommitKeyResponse::default())
}

/// Refuses a close whose blocks do not add up to its size.
pub(super) fn check_size(args: &KeyArgs, content: &[Extent]) -> Result<()> {
    let size = content.last().map_or(0, extents::end);
    if size != args.data_size() {
        return Err(refuse::invalid(format!(
            "the key's size is {} bytes, but its blocks have {size}",
            args.data_size()
        )));
    }
    Ok(())
}

/// Returns the validated extents of the blocks in `args`.
pub(crate) fn content(
    args: &KeyArgs,
    opened: &OpenedKey,
    apply: &Apply<'_>,
) -> Result<Vec<Extent>> {
    let mut content = from_locations(&args.key_locations);
    for extent in &mut content {
        if let Some(Source::Block(block)) = &mut extent.source {
            block.secret =
                encryption::hadoop_secret(&opened.row, BlockId::new(block.container, block.local));
        }
        limits::check_block_range(0, extent.length)?;
    }
    opened.check_blocks(apply, &content)?;
    Ok(content)
}

/// Makes the file visible with `content`. Returns its directory and its row.
pub(crate) fn publish(
    args: &KeyArgs,
    opened: &OpenedKey,
    content: Vec<Extent>,
    apply: &mut Apply<'_>,
) -> Result<(DirRef, InodeRow)> {
    let key = &opened.row.key_name;
    let dir = unmoved_parent(apply, opened)?.ok_or_else(|| {
        let message =
            format!("the directory of {key} was renamed or deleted while the file was open");
        OmError::refused(Status::DirectoryNotFound, message)
    })?;
    if let Some(old) = namespace::child(apply, &dir, &opened.row.name)? {
        if namespace::is_dir(&old.row) {
            return Err(OmError::refused(
                Status::NotAFile,
                format!("{key} is a directory"),
            ));
        }
        if opened
            .row
            .writer
            .as_ref()
            .is_some_and(|writer| writer.exclusive)
        {
            return Err(refuse::exists(key.as_bytes()));
        }
    }
    let size = content.last().map_or(0, extents::end);
    let new = opened.row.inode.clone().unwrap_or_default();
    let row = with_content(args, new, (size, content), &opened.root, apply)?;
    let key = key_path::stored(apply, &opened.root, key);
    commit::publish(
        args,
        &opened.root,
        &key_path::split(&opened.root, &key)?,
        (row, WriteSource::Put),
        apply,
    )
}

/// Returns the directory in which the file was opened, if its path still leads there.
pub(super) fn unmoved_parent(apply: &Apply<'_>, opened: &OpenedKey) -> Result<Option<DirRef>> {
    let key = key_path::stored(apply, &opened.root, &opened.row.key_name);
    let path = key_path::split(&opened.root, &key)?;
    let id = opened.row.writer.as_ref().map(|writer| writer.parent_id);
    Ok(key_path::parent(apply, &opened.root, &path)?.filter(|dir| Some(dir.parent_id) == id))
}
