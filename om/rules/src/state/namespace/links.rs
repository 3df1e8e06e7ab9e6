//! The reverse index of hard links, from an inode to its names. The content of such an inode counts for the directory
//! of its first name in this index.
//!
//! Each name adds a hash of the inode to the link balance of its directory, and the first name subtracts it once for
//! every name. The balance of a subtree is thus 0 unless an inode has names inside and outside (docs/design/metadata.md).

use ozone_model::ContentUsage;
use ozone_om_schema::{FileId, InodeKey, LinkKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeRef, Usage};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::{self, Slot, StoredInode};
use crate::store::rows::Rows;
use crate::tables;

/// Returns the directory id and the name of the inode's first link.
pub fn first(rows: &impl Rows, file: FileId) -> Result<Option<(ObjectId, Vec<u8>)>> {
    let found = tables::LINK.scan_keys(rows, &file.links(), 1)?.pop();
    Ok(found.map(|link| (link.directory, link.name)))
}

/// Returns the directory id and a name of the inode `found`: that in `reference` if it still has it. Returns `None`
/// unless the inode is in a directory of a filesystem bucket.
pub fn current_name(
    rows: &impl Rows,
    reference: &InodeRef,
    found: &StoredInode,
) -> Result<Option<(ObjectId, Vec<u8>)>> {
    match &found.slot {
        Slot::Directory(key) | Slot::File(key) => {
            return Ok(Some((key.parent(), key.name().to_vec())));
        }
        Slot::Inode(_) => {}
        _ => return Ok(None),
    }
    let dir = namespace::dir_of(reference.dir.as_ref())?;
    match namespace::child(rows, dir, &reference.name)? {
        Some(named) if named.row.object_id == found.row.object_id => {
            Ok(Some((dir.parent(), reference.name.to_vec())))
        }
        _ => first(rows, FileId::of(dir, &found.row)),
    }
}

/// Returns the link balance of so many `names` of the inode.
pub(crate) fn balance(file: FileId, names: i64) -> Usage {
    // The finalizer of SplitMix64. Stored balances depend on it.
    let hash = (file.object.0 ^ (file.object.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Usage {
        link_balance: (hash ^ (hash >> 31)).cast_signed().wrapping_mul(names),
        ..Usage::default()
    }
}

fn account_balance(apply: &mut Apply<'_>, file: FileId, dir: &DirRef, names: i64) {
    apply.account(dir, balance(file, names));
}

/// Accounts for a `change` of the link count in `inodeTable`. `dir` may be any directory of the bucket.
pub fn account_nlink(apply: &mut Apply<'_>, file: FileId, dir: &DirRef, change: i64) -> Result<()> {
    if let Some((parent, _)) = first(apply, file)? {
        account_balance(apply, file, &dir.with_parent(parent), -change);
    }
    Ok(())
}

/// Adds a name of the inode in `dir`.
pub fn add(apply: &mut Apply<'_>, file: FileId, dir: &DirRef, name: &[u8]) -> Result<()> {
    let before = first(apply, file)?.map(|(directory, _)| directory);
    apply.put(
        tables::LINK,
        &LinkKey::new(file, dir.parent(), name.to_vec()),
        &(),
    );
    account_balance(apply, file, dir, 1);
    let after = before.map_or(dir.parent(), |first| first.min(dir.parent()));
    move_content(apply, file, dir, [before, Some(after)])
}

/// Removes a name of the inode in `dir`.
pub fn remove(apply: &mut Apply<'_>, file: FileId, dir: &DirRef, name: &[u8]) -> Result<()> {
    apply.delete(
        tables::LINK,
        &LinkKey::new(file, dir.parent(), name.to_vec()),
    );
    account_balance(apply, file, dir, -1);
    let after = first(apply, file)?.map(|(directory, _)| directory);
    let before = after.map_or(dir.parent(), |first| first.min(dir.parent()));
    move_content(apply, file, dir, [Some(before), after])
}

/// Moves the usage of the content between two directories in the bucket of `dir`. Does nothing for an inode that is not in
/// `inodeTable` yet: its only name has the content already.
fn move_content(
    apply: &mut Apply<'_>,
    file: FileId,
    dir: &DirRef,
    [from, to]: [Option<ObjectId>; 2],
) -> Result<()> {
    if from == to {
        return Ok(());
    }
    let key = InodeKey::of(dir, file.object);
    let Some(row) = tables::INODE.get(apply, &key)? else {
        return Ok(());
    };
    let (content, nlink) = (row.content_usage(), i64::from(row.nlink));
    for (directory, change, names) in [(from, -content, nlink), (to, content, -nlink)] {
        if let Some(parent) = directory {
            let dir = dir.with_parent(parent);
            apply.account(&dir, change);
            account_balance(apply, file, &dir, names);
        }
    }
    Ok(())
}
