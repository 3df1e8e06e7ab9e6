//! The directories of an object store that have rights of their own (docs/guide/permissions.md).
//!
//! Such a directory is a key with a trailing slash and a mode from `mkdir` or `chmod`. A marker from S3 has the mode of
//! any key, and decides nothing.

use ozone_proto::namespace::{DirRef, InodeKind, InodeRow};
use ozone_proto::om::Status;

use super::versions;
use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::store::rows::Rows;

/// Whether the key `name` is such a directory. No name in a filesystem bucket is.
pub fn is_directory(name: &[u8], row: &InodeRow) -> bool {
    name.ends_with(b"/") && (row.kept || row.mode & 0o111 != 0)
}

/// Returns the prefixes of `key` that end with a slash, the shortest first.
pub fn prefixes(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    (1..=key.len())
        .map(|end| &key[..end])
        .filter(|it| it.ends_with(b"/"))
}

/// Returns `key` without its last byte, so that its [`prefixes`] exclude the key itself.
pub fn above(key: &[u8]) -> &[u8] {
    &key[..key.len().saturating_sub(1)]
}

/// Returns the directory `prefix` in the form of a filesystem bucket.
pub(crate) fn directory(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &[u8],
) -> Result<Option<InodeRow>> {
    let found = super::child(rows, root, prefix)?.filter(|it| is_directory(prefix, &it.row));
    Ok(found.map(|it| InodeRow {
        kind: InodeKind::Directory.into(),
        ..it.row
    }))
}

/// Returns the directories among the [`prefixes`] of `key`.
pub(crate) fn directories(rows: &impl Rows, root: &DirRef, key: &[u8]) -> Result<Vec<InodeRow>> {
    // The prefix of a listing can be longer than any key.
    let all = prefixes(&key[..key.len().min(ozone_model::prefixes::MAX_KEY)]);
    all.filter_map(|prefix| directory(rows, root, prefix).transpose())
        .collect()
}

/// Returns the deleted directories that have been above the version of `key` from `time_ms`. They go on restricting it, so
/// that `rm -r` or `mv` of a private directory does not open its versions.
pub(crate) fn former_directories(
    rows: &impl Rows,
    root: &DirRef,
    key: &[u8],
    time_ms: u64,
) -> Result<Vec<InodeRow>> {
    let mut found = Vec::new();
    for prefix in prefixes(above(key)) {
        if super::child(rows, root, prefix)?.is_some_and(|it| it.row.version_time_ms() <= time_ms) {
            continue;
        }
        // The directory was there first, or got its mode later.
        let before = versions::newest_before(rows, root, prefix, time_ms.saturating_add(1))?;
        let marker = match before.filter(|it| is_directory(prefix, it)) {
            None => versions::oldest_after(rows, root, prefix, time_ms)?
                .filter(|it| is_directory(prefix, it)),
            marker => marker,
        };
        found.extend(marker.map(|it| InodeRow {
            kind: InodeKind::Directory.into(),
            kept: false,
            ..it
        }));
    }
    Ok(found)
}

/// Whether `row` is a directory with keys below it. They would lose their protection with it.
pub fn protects_keys(rows: &impl Rows, root: &DirRef, name: &[u8], row: &InodeRow) -> Result<bool> {
    Ok(is_directory(name, row) && super::prefixes::has_names(rows, root, name, Some(b""))?)
}

/// Refuses to make `row` a directory above existing keys, unless the caller controls them already.
pub fn check_claim(apply: &Apply<'_>, root: &DirRef, name: &[u8], row: &InodeRow) -> Result<()> {
    if !is_checked(apply) || !protects_keys(apply, root, name, row)? {
        return Ok(());
    }
    let nearest = directories(apply, root, name)?.pop().filter(|it| it.kept);
    check_owner(apply, root, name, nearest.as_ref())
}

/// Refuses to take another user's directory away from its keys.
pub fn check_removal(apply: &Apply<'_>, root: &DirRef, name: &[u8], row: &InodeRow) -> Result<()> {
    if !is_checked(apply) || !protects_keys(apply, root, name, row)? {
        return Ok(());
    }
    check_owner(apply, root, name, Some(row))
}

/// Refuses a new mode or owner for another user's directory. A mount's kernel may have checked an earlier one of that path.
pub fn check_new_rights(
    apply: &Apply<'_>,
    root: &DirRef,
    name: &[u8],
    row: &InodeRow,
) -> Result<()> {
    let caller = &apply.command.caller;
    if !is_checked(apply) || caller.ordinary || caller.uid == row.uid {
        return Ok(());
    }
    check_owner(apply, root, name, Some(row))
}

/// Also holds for a mount: its kernel checks only the directory above, and knows nothing of the keys below a marker.
fn is_checked(apply: &Apply<'_>) -> bool {
    let command = apply.command;
    command.private && !command.is_internal && !command.caller.is_root()
}

fn check_owner(
    apply: &Apply<'_>,
    root: &DirRef,
    name: &[u8],
    directory: Option<&InodeRow>,
) -> Result<()> {
    let user = &apply.command.caller.user;
    let bucket = super::bucket_by_id(apply, root.volume(), root.bucket())?.unwrap_or_default();
    if directory.is_some_and(|it| it.owner == *user) || bucket.owner == *user {
        return Ok(());
    }
    let message = format!(
        "user {user} does not control the keys below {}: ask the bucket's owner",
        String::from_utf8_lossy(name)
    );
    Err(OmError::refused(Status::PermissionDenied, message))
}

/// Makes the mode that a user has given to the key `name` count for the keys below it.
pub fn adopt(name: &[u8], row: &mut InodeRow) {
    row.kept |= name.ends_with(b"/");
}
