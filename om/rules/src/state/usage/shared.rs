//! Charges the blocks that successive versions of a key share only once (docs/design/metadata.md).
//!
//! Each version counts in full, and a noncurrent one has a *credit* for the bytes that the next newer one maps too. The
//! credits follow from the rows that an operation has written, so none outlasts the version that pays for it.

use std::collections::BTreeMap;

use ozone_model::Redundancy;
use ozone_om_schema::{BucketKey, Counter, FileId, VersionCreditKey};
use ozone_proto::namespace::{Amount, BucketRow, DirRef, Extent, InodeRow, Usage};

use crate::error::{Result, unless_refused};
use crate::state::apply::Apply;
use crate::state::content::{extents, file_map};
use crate::state::namespace::{self, versions};
use crate::store::rows::Rows;
use crate::tables;

/// The extents of a version that one comparison reads. Further ones get no credit.
const MAX_EXTENTS: usize = 16_384;

/// Returns the credit of a version.
pub(super) fn credit(rows: &impl Rows, file: FileId) -> Result<Usage> {
    let found = tables::VERSION_CREDIT.get(rows, &VersionCreditKey::new(file))?;
    let space = found.map_or(0, |it| it.0);
    Ok(Amount { space, names: 0 }.into())
}

/// Gives the credit of `version` to the `copy` that takes its place. That changes no usage, so [`settle`] may not run.
pub(crate) fn hand_over(apply: &mut Apply<'_>, version: FileId, copy: FileId) -> Result<()> {
    let key = VersionCreditKey::new(version);
    if let Some(credit) = tables::VERSION_CREDIT.get(apply, &key)? {
        apply.delete(tables::VERSION_CREDIT, &key);
        let key = VersionCreditKey::new(copy);
        apply.put(tables::VERSION_CREDIT, &key, &credit);
    }
    Ok(())
}

/// Renews the credits around the versions that the operation has changed. Returns the change of the bucket's usage.
pub(super) fn settle(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<Usage> {
    let mut change = Usage::default();
    if bucket.versioning.is_none() {
        return Ok(change);
    }
    for (file, space) in new_credits(apply, bucket)? {
        let growth = credit(apply, file)? - Usage::from(Amount { space, names: 0 });
        let key = VersionCreditKey::new(file);
        match (growth.space, space) {
            (0, _) => {}
            (_, 0) => apply.delete(tables::VERSION_CREDIT, &key),
            _ => apply.put(tables::VERSION_CREDIT, &key, &Counter(space)),
        }
        change += growth;
    }
    Ok(change)
}

/// Entries with their keys.
type Entries = Vec<(Vec<u8>, InodeRow)>;

/// Returns the changed entries, as they were before the operation and as they are now.
fn changed_entries(apply: &Apply<'_>, bucket: &BucketRow) -> Result<(Entries, Entries)> {
    let (mut old, mut new) = (Entries::new(), Entries::new());
    for (key, value) in apply.rows.changed_rows(tables::KEY.name()) {
        let key = tables::KEY.decode_key(key)?;
        if key.bucket() == BucketKey::of_row(bucket) {
            let named = |row: InodeRow| (key.name().to_vec(), row);
            let row = value.map(|it| tables::KEY.decode_value(it)).transpose()?;
            old.extend(tables::KEY.get(apply.rows.base(), &key)?.map(named));
            new.extend(row.map(named));
        }
    }
    for (key, value) in apply.rows.changed_rows(tables::INODE.name()) {
        let key = tables::INODE.decode_key(key)?;
        if key.bucket == bucket.id() {
            let named = |row: InodeRow| Some((row.noncurrent_key()?.to_vec(), row));
            let row = value.map(|it| tables::INODE.decode_value(it)).transpose()?;
            old.extend(tables::INODE.get(apply.rows.base(), &key)?.and_then(named));
            new.extend(row.and_then(named));
        }
    }
    Ok((old, new))
}

fn new_credits(apply: &Apply<'_>, bucket: &BucketRow) -> Result<Vec<(FileId, u64)>> {
    let root = &namespace::bucket_root(bucket);
    let (old, new) = changed_entries(apply, bucket)?;
    let before = |name: &[u8], row: &InodeRow| {
        versions::newest_before(apply, root, name, row.version_time_ms())
    };
    let mut credits = BTreeMap::new();
    // The search for a newer version passes the tombstones of deleted ones, so it comes last.
    let mut unpaired = Entries::new();
    for (name, row) in new {
        if let Some(older) = before(&name, &row)? {
            credits.insert(older.id(), shared_space(apply, root, &older, &row)?);
        }
        if row.noncurrent_key().is_some() {
            unpaired.push((name, row));
        }
    }
    for (name, row) in &old {
        if let Some(older) = before(name, row)?
            && credit(apply, FileId::of(root, &older))?.space != 0
        {
            unpaired.push((name.clone(), older));
        }
    }
    for (name, row) in unpaired {
        if row.allocated == 0 || credits.contains_key(&row.id()) {
            continue;
        }
        let newer = match versions::oldest_after(apply, root, &name, row.version_time_ms())? {
            None => namespace::child(apply, root, &name)?.map(|it| it.row),
            found => found,
        };
        let space = shared_space(apply, root, &row, &newer.unwrap_or_default())?;
        credits.insert(row.id(), space);
    }
    for (_, row) in &old {
        credits.entry(row.id()).or_insert(0);
    }
    let of_file = |(id, space)| (FileId::new(bucket.id(), id), space);
    Ok(credits.into_iter().map(of_file).collect())
}

/// Returns the space of the bytes that have the same place in both files, and the same place in a block.
fn shared_space(apply: &Apply<'_>, root: &DirRef, a: &InodeRow, b: &InodeRow) -> Result<u64> {
    if a.allocated == 0 || b.allocated == 0 {
        return Ok(0);
    }
    let map = |row: &InodeRow| {
        let found = file_map::read(apply, FileId::of(root, row), row, 0, u64::MAX, MAX_EXTENTS);
        // A trial can miss a lender.
        unless_refused(found).map(Option::unwrap_or_default)
    };
    let (first, second) = (map(a)?.0, map(b)?.0);
    apply.command.count_items_read(first.len() + second.len());
    let place = |it: &Extent| extents::in_block(it).map(|(block, range)| (block, range.start));
    let mut bytes = 0;
    for extent in first.iter().filter(|it| place(it).is_some()) {
        for other in extents::slice(&second, extent.file_offset, extents::end(extent)) {
            let own = extents::clip(extent, other.file_offset, extents::end(&other));
            if own.as_ref().and_then(place) == place(&other) {
                bytes += other.length;
            }
        }
    }
    let space = |row: &InodeRow| Redundancy::of_row(row.replication).stored_bytes(bytes);
    Ok(space(a).min(space(b)))
}
