//! Implicit directories, which an upload has created as the parents of its key. S3 does not list them, and removes them
//! with their last key, until they are configured or used as directories.

use ozone_proto::namespace::{DirRef, InodeRow};

use super::Slot;
use crate::apply::Apply;
use crate::error::Result;
use crate::layout::ACCESS_LAYOUT;
use crate::tables;

/// Returns whether the directory exists only for the keys below it.
pub(crate) fn is_transient(directory: &InodeRow) -> bool {
    directory.implied && !directory.kept
}

/// Makes a directory that gets an owner, rights, attributes or a quota equal to one from `mkdir`.
pub(crate) fn make_explicit(apply: &Apply<'_>, row: &mut InodeRow) {
    row.implied &= apply.command.layout < ACCESS_LAYOUT;
}

/// Keeps `dir`, whose row is `current`, because a filesystem operation writes into it. It stays implicit for the check
/// of rights, so the user that has created it can still remove it.
pub(crate) fn keep(apply: &mut Apply<'_>, dir: &DirRef, current: &InodeRow) -> Result<()> {
    if apply.command.layout < ACCESS_LAYOUT || !is_transient(current) {
        return Ok(());
    }
    let mut found = super::directory(apply, dir)?;
    found.row.kept = true;
    apply.store_unchanged(&found.slot, found.row)
}

/// Like [`keep`], for the directory of the file in `slot`. `dir` may be any directory of the bucket.
pub(crate) fn keep_parent(apply: &mut Apply<'_>, dir: &DirRef, slot: &Slot) -> Result<()> {
    let Slot::Row {
        table: tables::FILE,
        key,
    } = slot
    else {
        return Ok(());
    };
    let Some(key) = tables::parse_child_key(key) else {
        return Ok(());
    };
    match super::directory_by_id(apply, dir.volume_id, dir.bucket_id, key.parent)? {
        Some(parent) => keep(
            apply,
            &DirRef {
                parent_id: key.parent,
                ..*dir
            },
            &parent.row,
        ),
        None => Ok(()),
    }
}
