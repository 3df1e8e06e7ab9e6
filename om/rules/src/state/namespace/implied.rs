//! Implicit directories, which an upload has created as the parents of its key. S3 does not list them, and removes them
//! with their last key, until they are configured or used as directories.

use ozone_model::acl;
use ozone_model::{CopiedBits, PosixAcl};
use ozone_proto::namespace::{DirRef, InodeRow, LocationRow};

use super::Slot;
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::SETGID;

/// Returns whether the directory exists only for the keys below it.
pub fn is_transient(directory: &InodeRow) -> bool {
    directory.implied && !directory.kept
}

/// Returns whether `dir` has a quota, a mode or an ACL that it would lack if an upload created it again. No deletion of keys
/// removes such a directory. The rows themselves decide, because earlier layouts have not marked these directories.
pub fn has_settings(apply: &Apply<'_>, dir: &DirRef, location: &LocationRow) -> Result<bool> {
    let row = super::directory(apply, dir)?.row;
    let above = DirRef {
        parent_id: location.parent_id,
        ..*dir
    };
    // A directory may be older than the default ACL of its parent.
    let parents = [InodeRow::default(), super::directory(apply, &above)?.row];
    Ok(location.quota.is_some() || !parents.iter().any(|parent| has_first_rights(&row, parent)))
}

/// Returns whether `row` has the rights that an upload, or `mkdir` with a usual umask, gives a directory in `parent`.
fn has_first_rights(row: &InodeRow, parent: &InodeRow) -> bool {
    let umasks: &[u32] = if row.follows_parent {
        &[0o027]
    } else {
        &[0o022, 0o002]
    };
    umasks.iter().any(|umask| {
        let mut new = InodeRow {
            mode: 0o777 | (parent.mode & SETGID),
            xattrs: Vec::new(),
            acls: Vec::new(),
            ..row.clone()
        };
        new.inherit_permissions(parent, *umask);
        if row.follows_parent {
            new.chmod(new.mode | 0o001, CopiedBits::Kept);
        }
        new.mode == row.mode
            && new.acls == row.acls
            && [acl::ACCESS, acl::DEFAULT]
                .into_iter()
                .all(|name| new.acl(name) == row.acl(name))
    })
}

/// Makes a directory that gets an owner, rights, attributes or a quota equal to one from `mkdir`.
pub fn make_explicit(row: &mut InodeRow) {
    row.implied = false;
}

/// Keeps `dir`, whose row is `current`, because a filesystem operation writes into it. It stays implicit for the check
/// of rights, so the user that has created it can still remove it.
pub fn keep(apply: &mut Apply<'_>, dir: &DirRef, current: &InodeRow) -> Result<()> {
    if !is_transient(current) {
        return Ok(());
    }
    let mut found = super::directory(apply, dir)?;
    found.row.kept = true;
    apply.store_unchanged(&found.slot, &found.row)
}

/// Like [`keep`], for the directory of the file in `slot`. `dir` may be any directory of the bucket.
pub fn keep_parent(apply: &mut Apply<'_>, dir: &DirRef, slot: &Slot) -> Result<()> {
    let Slot::File(key) = slot else {
        return Ok(());
    };
    match super::directory_by_id(apply, dir.volume(), dir.bucket(), key.parent())? {
        Some(parent) => keep(apply, &dir.with_parent(key.parent()), &parent.row),
        None => Ok(()),
    }
}
