//! The part of a bucket that a restore changes: a path with all below it, or one key of an object store.

use bytes::Bytes;
use ozone_om_schema::BucketKey;
use ozone_proto::namespace::{DirRef, SnapshotRow};
use ozone_proto::om::Status;

use crate::error::{OmError, Result, refuse};
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

/// The beginning of the names of undo snapshots.
pub(crate) const UNDO_PREFIX: &str = "before-restore-";
/// The longest path in bytes.
const MAX_PATH: usize = 4096;

pub(super) fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
        .filter(|name| !matches!(*name, b"" | b"."))
}

pub(super) fn contains(scope: &[u8], path: &[u8]) -> bool {
    path.strip_prefix(scope).is_some_and(|rest| {
        scope.is_empty() || scope.ends_with(b"/") || rest.is_empty() || rest.starts_with(b"/")
    })
}

/// Whether the scope is one key. The prefixes of an object store end with a slash.
pub(super) fn is_key(root: &DirRef, scope: &[u8]) -> bool {
    root.is_object_store() && scope.last().is_some_and(|last| *last != b'/')
}

/// Returns the id of the inode at `path` in a filesystem bucket.
pub(super) fn lookup(rows: &impl Rows, mut dir: DirRef, path: &[u8]) -> Result<Option<u64>> {
    for name in names(path) {
        let Some(found) = namespace::child(rows, &dir, name)? else {
            return Ok(None);
        };
        dir.parent_id = found.row.object_id;
    }
    Ok(Some(dir.parent_id))
}

/// Returns the normal form of a path. The restore of a path that the snapshot lacks would only delete, which is refused
/// unless it undoes another restore.
pub(crate) fn resolve(
    checkpoint: &impl Rows,
    live: &impl Rows,
    snapshot: &SnapshotRow,
    path: &[u8],
) -> Result<Bytes> {
    if path.len() > MAX_PATH {
        return Err(refuse::invalid(format!(
            "the path exceeds {MAX_PATH} bytes: restore a directory above it"
        )));
    }
    let root = namespace::root_of(checkpoint, &snapshot.volume, &snapshot.bucket)?;
    let keys = |prefix: &[u8]| BucketKey::new(&snapshot.volume, &snapshot.bucket).objects(prefix);
    // A dry run prints paths with `./`, but the keys of an object store can begin so too.
    let path = match path.strip_prefix(b"./") {
        Some(rest)
            if root.is_object_store()
                && !tables::KEY.any(checkpoint, &keys(b"./"))?
                && !tables::KEY.any(live, &keys(b"./"))? =>
        {
            rest
        }
        _ => path,
    };
    let undoes = snapshot.name.starts_with(UNDO_PREFIX);
    let (normal, exists) = if root.is_object_store() && !path.is_empty() {
        let prefix = [path.strip_suffix(b"/").unwrap_or(path), b"/"].concat();
        let below = keys(&prefix);
        if namespace::child(checkpoint, &root, path)?.is_some()
            || (undoes && namespace::child(live, &root, path)?.is_some())
        {
            (path.to_vec(), true)
        } else {
            (prefix, tables::KEY.any(checkpoint, &below)?)
        }
    } else {
        (
            Vec::from_iter(names(path)).join(&b'/'),
            lookup(checkpoint, root, path)?.is_some(),
        )
    };
    if exists || undoes {
        return Ok(normal.into());
    }
    let message = format!(
        "snapshot {} has no {}: `ozone sh snapshot versions` lists the snapshots that have a file",
        snapshot.name,
        String::from_utf8_lossy(path)
    );
    Err(OmError::refused(Status::FileNotFound, message))
}

#[cfg(test)]
mod tests {
    use super::contains;

    #[test]
    fn a_scope_ends_at_a_whole_name() {
        assert!(contains(b"a", b"a") && contains(b"a", b"a/b") && contains(b"", b"a"));
        assert!(contains(b"a/", b"a/b") && !contains(b"a/", b"a") && !contains(b"a", b"ab"));
    }
}
