//! Turns the changed keys of an operation into the changes that mounts see. It runs after every operation, so that no verb
//! can forget it.
//!
//! Suppose that S3 puts `a/b/c`, and only `a/x` has existed. That changes the name `c` in `a/b/`, and the name `b` in `a/`. The
//! name `a` stays, so that no mount loses its working directory.

use std::collections::BTreeSet;

use ozone_model::prefixes::{
    NEW_RIGHTS, VANISHED, ancestors, directory_id, identity, rights_id, split,
};
use ozone_proto::namespace::{Change, DirRef};

use super::{exists_around, index, marker_content};
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::{child, drafts};
use crate::store::layout_version::Feature;
use crate::tables;

/// Settles the drafts and the directories of the changed keys, and rewrites their notices.
pub(crate) fn settle(apply: &mut Apply<'_>) -> Result<()> {
    let changed = apply
        .changed
        .iter()
        .filter(|it| it.inode.bucket.is_object_store());
    let keys: BTreeSet<_> = changed
        .filter_map(|it| Some((it.inode.volume, it.inode.bucket, it.name.clone()?)))
        .collect();
    let mut roots = Vec::new();
    for (volume, bucket, key) in keys {
        let root = DirRef::root(volume, bucket);
        if key.ends_with(b"/") {
            apply.inode_changed(directory_id(bucket.0, &key));
        } else {
            drafts::settle(apply, &root, &key)?;
        }
        roots.push(root);
    }
    roots.dedup();
    index::settle(apply)?;

    for root in roots {
        // Each key changes the time of its bucket. Mounts hear of that only with an entry of the root.
        let flat = Vec::from_iter(
            apply
                .changes
                .extract_if(.., |it| it.object_id == root.bucket_id),
        );
        let mut visited = BTreeSet::new();
        for change in flat.iter().filter(|it| !it.name.is_empty()) {
            add_key(apply, &root, &change.name, &mut visited)?;
        }
    }
    if apply.command.has_revoked {
        add_rights(apply)?;
    }
    Ok(())
}

/// Adds the entry of `key`, and the directories above it that have come or gone. `visited` has those of earlier keys.
fn add_key(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &[u8],
    visited: &mut BTreeSet<u64>,
) -> Result<()> {
    let mut entry = key;
    for (prefix, id) in Vec::from_iter(ancestors(root.bucket_id, key))
        .into_iter()
        .rev()
    {
        if entry != prefix {
            // A hidden key must still end the lease on the listing.
            let name = Some(split(entry).1).filter(|name| !name.is_empty());
            add(apply, id, name.unwrap_or(b"."));
        } else if apply.command.has_revoked
            && apply.command.layout.has(Feature::EscapedNames)
            && marker_content(apply, root, prefix)?.is_some()
        {
            add(apply, id, b".");
        }
        if !visited.insert(id) {
            break;
        }
        apply.inode_changed(id);
        // No other client caches anything, and the changes of a mount create or remove no directory but the one they name.
        if !apply.command.has_revoked {
            if entry == prefix {
                continue;
            }
            break;
        }
        // The row saves a search, which each PUT would otherwise make twice in the trial and twice in apply.
        let exists = |rows: &Apply<'_>| -> Result<bool> {
            Ok(
                (!prefix.is_empty() && index::get(rows, root.bucket(), id)?.is_some())
                    || exists_around(rows, root, prefix, key)?,
            )
        };
        let existed = exists(&apply.command.begin(apply.rows.base()))?;
        if existed == exists(apply)? && !(key == prefix && is_replaced(apply, root, prefix)?) {
            break;
        }
        if existed {
            add(apply, id, VANISHED);
        }
        entry = prefix;
    }
    Ok(())
}

/// Whether another directory has taken the path, as by a rename onto an empty one.
pub(super) fn is_replaced(apply: &Apply<'_>, root: &DirRef, prefix: &[u8]) -> Result<bool> {
    let old = child(&apply.command.begin(apply.rows.base()), root, prefix)?;
    let [old, new] = [old, child(apply, root, prefix)?].map(|marker| identity(&marker?.row));
    Ok(new.is_some() && new != old)
}

/// Adds the object stores whose root has got another owner, mode or ACL.
fn add_rights(apply: &mut Apply<'_>) -> Result<()> {
    let mut changed = Vec::new();
    for (key, new) in apply.rows.changed_rows(tables::BUCKET.name()) {
        let new = new
            .map(|row| tables::BUCKET.decode_value(row))
            .transpose()?;
        if let Some(new) = new
            .filter(|it| it.id().is_object_store())
            .and_then(|it| it.inode)
            && let Some(old) =
                tables::BUCKET.get(apply.rows.base(), &tables::BUCKET.decode_key(key)?)?
            && old.inode.is_some_and(|old| !old.has_rights_of(&new))
        {
            changed.push(new.object_id);
        }
    }
    for bucket in changed {
        apply.inode_changed(bucket);
        add(apply, rights_id(bucket), NEW_RIGHTS);
    }
    Ok(())
}

fn add(apply: &mut Apply<'_>, object_id: u64, name: &[u8]) {
    apply.changes.push(Change {
        object_id,
        name: name.to_vec().into(),
        ..Default::default()
    });
}
