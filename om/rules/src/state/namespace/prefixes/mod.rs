//! An object store as the tree that mounts see (docs/design/metadata.md).
//!
//! A directory exists while a key or a draft has its prefix, or while the mount that has emptied it lives. Its *marker*, the
//! key that equals the prefix, stores its attributes, and the [`index`] its times.
//! If both `a` and `a/b` exist, `a` is the directory.

pub mod index;
pub mod listing;
pub(crate) mod notices;

use ozone_kv::Keys;
use ozone_model::acl;
use ozone_model::prefixes::{directory_id, identity, replaces, split};
use ozone_om_schema::DraftKey;
use ozone_proto::namespace::{DirRef, DraftRow, InodeKind, InodeRow, KnownDirectory};

use super::{Slot, StoredInode, flat};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::store::rows::Rows;
use crate::tables;

/// Selects the drafts and emptied directories that have the prefix.
pub fn drafts_in(root: &DirRef, prefix: &[u8]) -> Keys<DraftKey> {
    Keys::starting_with(&DraftKey::of(root, prefix))
}

/// Whether any name has the prefix and, if given, follows `after` in that directory.
pub fn has_names(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &[u8],
    after: Option<&[u8]>,
) -> Result<bool> {
    let (mut keys, mut drafts) = (
        flat::bucket_key(rows, root)?.objects(prefix),
        drafts_in(root, prefix),
    );
    if let Some(after) = after {
        (keys, drafts) = (past(keys, after), past(drafts, after));
    }
    Ok(tables::KEY.any(rows, &keys)?
        || (rows.snapshot() == 0 && tables::DRAFT.any(rows, &drafts)?))
}

/// Narrows `keys` to those whose rest follows `after`. Even an empty one skips the marker.
fn past<K: ozone_kv::KeyCodec>(keys: Keys<K>, after: &[u8]) -> Keys<K> {
    let cursor = [keys.prefix(), after].concat();
    keys.after_cursor(cursor)
}

/// Whether the directory `prefix` exists. The search begins after `key`, which has that prefix: a client that deletes keys in
/// their order leaves tombstones before it.
fn exists_around(rows: &impl Rows, root: &DirRef, prefix: &[u8], key: &[u8]) -> Result<bool> {
    Ok(prefix.is_empty()
        || tables::KEY.contains(rows, &flat::bucket_key(rows, root)?.object(prefix))?
        || has_names(rows, root, prefix, Some(&key[prefix.len()..]))?
        || has_names(rows, root, prefix, None)?)
}

/// Returns the directory `prefix`, if it exists.
pub fn directory(rows: &impl Rows, root: &DirRef, prefix: &[u8]) -> Result<Option<StoredInode>> {
    let is_prefix = prefix.is_empty() || prefix.ends_with(b"/");
    (is_prefix && exists_around(rows, root, prefix, prefix)?)
        .then(|| describe(rows, root, prefix))
        .transpose()
}

/// Returns the marker of the directory `prefix` as a file, if it has content. Mounts show it as an entry of that directory.
pub fn marker_content(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &[u8],
) -> Result<Option<StoredInode>> {
    if prefix.is_empty() {
        return Ok(None);
    }
    Ok(super::child(rows, root, prefix)?.filter(|it| it.row.size > 0))
}

/// Returns the row of the directory in which `key` is an entry. Fails with `DIRECTORY_NOT_FOUND`.
pub fn parent(rows: &impl Rows, root: &DirRef, key: &[u8]) -> Result<InodeRow> {
    let prefix = split(key).0;
    if !exists_around(rows, root, prefix, key)? {
        return Err(refuse::no_directory(directory_id(root.bucket_id, prefix)));
    }
    Ok(describe(rows, root, prefix)?.row)
}

/// Fails with `STALE` if another directory has taken the path `prefix` from the one that a mount knows.
///
/// Suppose that the kernel of mount A lets Bob, the owner of `w`, remove `w/f`. Before that request arrives, Ann moves a
/// private directory to `w` on mount B. The key `w/f` is now Ann's file, and only the identity of `w` shows that.
pub fn check_known(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &[u8],
    known: Option<KnownDirectory>,
) -> Result<()> {
    if let Some(known) = known.filter(|_| root.is_object_store() && prefix.ends_with(b"/"))
        && super::child(rows, root, prefix)?.is_some_and(|it| identity(&it.row) != known.identity)
        && replaces(&describe(rows, root, prefix)?.row, &known)
    {
        return Err(refuse::stale(directory_id(root.bucket_id, prefix)));
    }
    Ok(())
}

/// [`check_known`] for the directory in which `key` is an entry.
pub fn check_known_parent(
    rows: &impl Rows,
    root: &DirRef,
    key: &[u8],
    known: Option<KnownDirectory>,
) -> Result<()> {
    check_known(rows, root, split(key).0, known)
}

/// Returns the directory or the file at `path`, which has no trailing slash.
pub fn at_path(rows: &impl Rows, root: &DirRef, path: &[u8]) -> Result<Option<StoredInode>> {
    let prefix = [path, b"/"].concat();
    if has_names(rows, root, &prefix, None)? {
        return describe(rows, root, &prefix).map(Some);
    }
    super::entry(rows, root, path)
}

/// Returns an existing directory with the attributes of its marker, or else with the rights of the directory above.
fn describe(rows: &impl Rows, root: &DirRef, prefix: &[u8]) -> Result<StoredInode> {
    if prefix.is_empty() {
        return super::directory(rows, root);
    }
    let bucket = super::bucket_by_id(rows, root.volume(), root.bucket())?
        .ok_or_else(|| refuse::no_directory(root.bucket_id))?;
    let top = InodeRow {
        owner: bucket.owner,
        ..bucket.inode.unwrap_or_default()
    };
    let update_id = top.update_id;
    let default_acl = top
        .xattrs
        .iter()
        .find(|it| it.name == acl::DEFAULT)
        .cloned();
    let marker = super::child(rows, root, prefix)?.map(|it| it.row);
    let marker_ctime_ns = marker.as_ref().map_or(0, |it| it.ctime_ns);
    let mut own = match marker {
        Some(marker) if super::markers::is_directory(prefix, &marker) => marker,
        marker => {
            let above =
                super::markers::directories(rows, root, super::markers::above(prefix))?.pop();
            let row = with_rights_of(marker.unwrap_or_else(|| top.clone()), &above.unwrap_or(top));
            InodeRow {
                follows_parent: true,
                kept: false,
                ..row
            }
        }
    };
    let object_id = directory_id(root.bucket_id, prefix);
    if let Some(indexed) = index::get(rows, root.bucket(), object_id)? {
        own.mtime_ns = indexed.mtime_ns;
        own.ctime_ns = indexed.ctime_ns.max(marker_ctime_ns);
        own.update_id = own.update_id.max(indexed.update_id);
        // New entries inherit from the bucket. rsync applies the umask itself unless their directory shows that.
        own.xattrs.retain(|it| it.name != acl::DEFAULT);
        own.xattrs.extend(default_acl);
    }
    let row = InodeRow {
        object_id,
        is_indexed: bucket.is_indexed,
        // Each new or removed marker raises that of the bucket, so it never goes back.
        update_id: own.update_id.max(update_id),
        kind: InodeKind::Directory.into(),

        // Subdirectories are not counted.
        nlink: 1,
        size: 0,
        allocated: 0,
        extents: Vec::new(),
        extents_in_table: false,
        ..own
    };
    Ok(StoredInode {
        slot: Slot::Prefix(prefix.to_vec()),
        row,
    })
}

/// Keeps the directory of the removed `key` for as long as `session` lives, if nothing else does. `rm -r` expects to find it.
pub fn keep_parent(apply: &mut Apply<'_>, root: &DirRef, key: &[u8], session: u64) -> Result<()> {
    let prefix = split(key).0;
    if session != 0 && !exists_around(apply, root, prefix, key)? {
        let record = DraftRow {
            volume_id: root.volume_id,
            session,
            ..Default::default()
        };
        apply.put(tables::DRAFT, &DraftKey::of(root, prefix), &record);
    }
    Ok(())
}

/// Returns `row` with the owner, the mode and the ACLs of `source`.
pub fn with_rights_of(mut row: InodeRow, source: &InodeRow) -> InodeRow {
    row.xattrs.retain(|it| !acl::is_acl(&it.name));
    row.xattrs.extend(
        source
            .xattrs
            .iter()
            .filter(|it| acl::is_acl(&it.name))
            .cloned(),
    );
    InodeRow {
        mode: source.mode,
        uid: source.uid,
        gid: source.gid,
        owner: source.owner.clone(),
        acls: source.acls.clone(),
        ..row
    }
}
