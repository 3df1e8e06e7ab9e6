//! Keeps all names of a file below the same space quotas, because its content counts for only one (docs/design/metadata.md).

use std::fmt;

use bytes::Bytes;
use ozone_model::BucketQuota;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{BucketRow, DirRef, InodeRef, InodeRow, LocationRow};
use ozone_proto::om::Status;

use super::limits::invalid;
use super::{deleted_trees, scopes};
use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::limits::MAX_DEPTH;
use crate::state::namespace::{self, StoredInode, links};
use crate::store::rows::Rows;

/// Refuses with `CROSS_DEVICE` a new name in `to` that would lie below other quotas than the name `source` of `file`.
/// Otherwise acts like [`scopes::cross`].
pub fn check_link(
    apply: &mut Apply<'_>,
    source: &InodeRef,
    file: &StoredInode,
    to: &DirRef,
) -> Result<()> {
    let Some(bucket) = bucket_with_boundaries(apply, to)? else {
        return Ok(());
    };
    let Some((parent, _)) = links::current_name(apply, source, file)? else {
        return Ok(());
    };
    let from = to.with_parent(parent);
    check_same_quota(apply, &from, to)?;
    scopes::cross(apply, bucket, (&from, to), false)
}

/// Refuses with `CROSS_DEVICE` a move that takes only some names of a file to other quotas. Otherwise acts like
/// [`scopes::cross`].
pub fn check_move(
    apply: &mut Apply<'_>,
    moved: &InodeRow,
    from: &DirRef,
    to: &DirRef,
) -> Result<()> {
    let is_directory = namespace::is_dir(moved);
    if from == to {
        return Ok(());
    }
    let Some(bucket) = bucket_with_boundaries(apply, to)? else {
        return Ok(());
    };
    let has_other_names = if is_directory {
        !has_balances(&bucket)
            || super::below(apply, from, ObjectId(moved.object_id))?.link_balance != 0
    } else {
        moved.nlink > 1
    };
    if has_other_names {
        check_same_quota(apply, from, to)?;
    }
    scopes::cross(apply, bucket, (from, to), is_directory)
}

/// Refuses the first limit of `space` for a directory whose files have names outside of it.
pub fn check_new_quota(
    bucket: &BucketRow,
    directory: &LocationRow,
    space: Option<i64>,
) -> Result<()> {
    if space.is_none_or(|limit| limit <= 0) || is_boundary(directory) {
        return Ok(());
    }
    let name = String::from_utf8_lossy(&directory.name);
    if !has_balances(bucket) {
        return Err(invalid(format!(
            "Cannot set a space quota on directory {name} while bucket {} is recounted: \
             set it again when `ozone repair om quota status` shows the end.",
            bucket.name
        )));
    }
    if directory.usage.is_some_and(|usage| usage.link_balance != 0) {
        return Err(invalid(format!(
            "Cannot set a space quota on directory {name}, whose files have hard links outside of it: \
             replace those by copies (see `find -type f -links +1`), or set it on a common parent."
        )));
    }
    Ok(())
}

fn has_balances(bucket: &BucketRow) -> bool {
    bucket
        .accounting
        .as_ref()
        .is_some_and(|it| it.links_counted)
}

fn is_boundary(directory: &LocationRow) -> bool {
    directory.quota.is_some_and(|quota| quota.space.is_some())
}

/// Returns the bucket of `dir` if one of its directories may have a quota, or if a link out of a deleted tree would evade its own.
fn bucket_with_boundaries(apply: &Apply<'_>, dir: &DirRef) -> Result<Option<BucketRow>> {
    let bucket = namespace::bucket_by_id(apply, dir.volume(), dir.bucket())?;
    let guards_top = !dir.is_object_store();
    Ok(bucket.filter(|it| it.has_directory_quotas() || (guards_top && it.is_limited())))
}

fn check_same_quota(apply: &Apply<'_>, from: &DirRef, to: &DirRef) -> Result<()> {
    let find = |dir| Boundary::of(apply, dir, || apply.command.count_items_read(1));
    let (old, new) = (find(from)?, find(to)?);
    // A mirror moves links through its stage.
    if old.id == new.id || apply.is_mirror {
        return Ok(());
    }
    // One side is in a deleted tree. A mount may know a live file by such a name, and the purge leaves only the live ones.
    if old.name.is_none() && new.name.is_none() {
        return Err(deleted_trees::awaits_purge());
    }
    let message = format!(
        "hard links cannot lie under both the space quota of {old} and that of {new}: copy the files"
    );
    Err(OmError::refused(Status::CrossDevice, message))
}

/// The nearest directory with a space quota, or else the top of the tree. No hard link leaves it.
pub struct Boundary {
    /// The top of a deleted tree differs from every live directory, so no link leads out of that tree.
    pub id: u64,
    /// `None` for the top.
    name: Option<Bytes>,
}

impl Boundary {
    /// Searches from `dir` upwards, and calls `on_read` for each row.
    pub fn of(rows: &impl Rows, dir: &DirRef, on_read: impl Fn()) -> Result<Self> {
        let mut id = dir.parent_id;
        for _ in 0..=MAX_DEPTH {
            on_read();
            match namespace::directory_location(rows, dir.volume(), dir.bucket(), ObjectId(id))? {
                Some(row) if !is_boundary(&row) => id = row.parent_id,
                found => {
                    return Ok(Self {
                        id,
                        name: found.map(|row| row.name),
                    });
                }
            }
        }
        Err(namespace::too_deep())
    }
}

impl fmt::Display for Boundary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "directory {}", String::from_utf8_lossy(name)),
            None => f.write_str("the bucket"),
        }
    }
}
