//! The preconditions of queued removals: after a refused change, they must not destroy another file than the mount meant.

use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchPart, DirRef, InodeRow, Precondition};

use crate::error::{Result, refuse};
use crate::ops::draft;
use crate::state::apply::Apply;
use crate::state::content::fencing;
use crate::state::namespace::{self, Slot};

/// Refuses `part` if the names or the content that it would destroy are not as the mount knew them.
pub(super) fn check(part: &Part, expected: &Precondition, apply: &Apply<'_>) -> Result<()> {
    let victim = match part {
        Part::Unlink(r) => removed(r.dir.as_ref(), &r.name, expected, apply)?,
        Part::Rename(r) => {
            let source = entry(r.from_dir.as_ref(), &r.from_name, apply)?;
            if source.is_none_or(|row| row.object_id != expected.moved_id) {
                return Err(refuse::stale(expected.moved_id));
            }
            removed(r.to_dir.as_ref(), &r.to_name, expected, apply)?
        }
        Part::SetAttr(r) if r.size.is_some() => {
            let (location, _) = namespace::ref_of(r.r#ref.as_ref())?;
            Some(namespace::find(apply, location)?.row)
        }
        _ => None,
    };
    let mut stamp = victim.and_then(|row| row.content_stamp);
    fencing::check_and_stamp(&mut stamp, Some(expected.content_token), apply.command)
}

/// Refuses a part of a late batch if another client has removed, replaced or written its file since the eviction.
///
/// The evicted session still holds a removed file. Data that went there would be freed with its release.
pub(super) fn check_late(part: &BatchPart, apply: &Apply<'_>) -> Result<()> {
    let file = match &part.change {
        Some(Part::Commit(r)) => &r.r#ref,
        Some(Part::SetAttr(r)) => &r.r#ref,
        Some(Part::Publish(r)) => &r.r#ref,
        _ => return Ok(()),
    };
    let (location, _) = namespace::ref_of(file.as_ref())?;
    let found = namespace::find(apply, location)?;
    if matches!(found.slot, Slot::Orphan(_) | Slot::Version(_)) {
        return Err(refuse::stale(location.object_id));
    }
    let token = part.precondition.map(|it| it.content_token);
    fencing::check_and_stamp(&mut { found.row.content_stamp }, token, apply.command)
}

/// Returns the inode that would lose `name`. Refuses any but the expected one.
fn removed(
    dir: Option<&DirRef>,
    name: &[u8],
    expected: &Precondition,
    apply: &Apply<'_>,
) -> Result<Option<InodeRow>> {
    match entry(dir, name, apply)? {
        Some(row) if row.object_id != expected.removed_id => Err(refuse::exists(name)),
        row => Ok(row),
    }
}

fn entry(dir: Option<&DirRef>, name: &[u8], apply: &Apply<'_>) -> Result<Option<InodeRow>> {
    let dir = namespace::dir_of(dir)?;
    let found = if draft::applies(apply, dir) && name.ends_with(b"/") {
        namespace::prefixes::directory(apply, dir, name)?
    } else {
        namespace::entry(apply, dir, name)?
    };
    Ok(found.map(|found| found.row))
}
