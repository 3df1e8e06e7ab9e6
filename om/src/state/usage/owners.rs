//! The usage of each user and group in a bucket (docs/quotas.md).
//!
//! One row counts the inodes that have one owner and one group. The changes follow from the inode rows that an operation
//! has written, so no operation can forget them.

use std::collections::BTreeMap;

use ozone_kv::ReadView;
use ozone_proto::namespace::{BucketRow, DirRef, InodeKind, InodeShare, OwnerUsage, Usage};

use super::recount::for_each;
use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::namespace::flat;
use crate::store;
use crate::store::layout_version::Feature;
use crate::store::rows::{Rows, decode};
use crate::tables::{self, Table};

/// The tables that have the inodes of a bucket with directories.
const TREE: [Table; 3] = [tables::FILE, tables::DIRECTORY, tables::INODE];

/// Usage by user and gid.
type Sums = BTreeMap<(String, u32), Usage>;

fn usage_of(inode: &InodeShare) -> Usage {
    match inode.kind() {
        InodeKind::HardLink => Usage::default(),
        kind => super::of_name(kind == InodeKind::Directory) + inode.content_usage(),
    }
}

/// Counts the inodes that the operation has created, changed or removed.
pub(crate) fn settle(apply: &mut Apply<'_>) -> Result<()> {
    if !apply.command.layout.has(Feature::OwnerUsage) || apply.is_trial() {
        return Ok(());
    }
    let mut buckets: BTreeMap<u64, Sums> = BTreeMap::new();
    for table in TREE.into_iter().chain([tables::KEY]) {
        for (key, new) in apply.rows.changed_rows(table.0) {
            let old = apply.rows.base().get(table.0, key).map_err(store::fault)?;
            let share = |row: Option<&[u8]>| row.map(|row| decode(table, row)).transpose();
            let (old, new): (Option<InodeShare>, _) = (share(old.as_deref())?, share(new)?);
            if old == new {
                continue;
            }
            let sums = buckets.entry(bucket_of(apply, table, key)?).or_default();
            let removed = old.map(|inode| (-usage_of(&inode), inode));
            let added = new.map(|inode| (usage_of(&inode), inode));
            for (change, inode) in removed.into_iter().chain(added) {
                *sums.entry((inode.owner, inode.gid)).or_default() += change;
            }
        }
    }
    for (bucket, sums) in buckets {
        for change in changes(sums) {
            add(apply, bucket, change)?;
        }
    }
    Ok(())
}

fn changes(sums: Sums) -> impl Iterator<Item = OwnerUsage> {
    let changed = sums.into_iter().filter(|(_, it)| *it != Usage::default());
    changed.map(|((user, gid), usage)| OwnerUsage {
        user,
        gid,
        usage: Some(usage),
    })
}

/// Returns the id of the bucket that has the inode row `key`.
fn bucket_of(rows: &impl Rows, table: Table, key: &[u8]) -> Result<u64> {
    let end = key
        .iter()
        .enumerate()
        .filter(|(_, byte)| **byte == b'/')
        .nth(2);
    let bucket_key = &key[..end.map_or(0, |(at, _)| at)];
    let id = match table {
        tables::KEY => rows
            .get::<BucketRow>(tables::BUCKET, bucket_key)?
            .map(|bucket| bucket.id()),
        _ => tables::bucket_of_id_key(bucket_key),
    };
    id.ok_or_else(|| OmError::Storage(format!("{}: a row has no bucket", table.0)))
}

/// Adds a change to the row of its user and group.
pub(crate) fn add(apply: &mut Apply<'_>, bucket: u64, change: OwnerUsage) -> Result<()> {
    let key = tables::owner_key(bucket, &change.user, change.gid);
    let stored: OwnerUsage = apply.get(tables::META, &key)?.unwrap_or_default();
    let sum = stored.usage.unwrap_or_default() + change.usage.unwrap_or_default();
    match sum == Usage::default() {
        true => apply.delete(tables::META, &key),
        false => apply.put(
            tables::META,
            &key,
            &OwnerUsage {
                usage: Some(sum),
                ..change
            },
        ),
    }
    Ok(())
}

/// Returns the differences between the inodes of a bucket and its rows. Blocks. An error of `go_on` ends the scan.
pub fn compare(
    rows: &impl Rows,
    root: &DirRef,
    go_on: &dyn Fn() -> Result<()>,
) -> Result<Vec<OwnerUsage>> {
    let mut sums = Sums::new();
    let (sources, prefix) = match root.is_object_store() {
        true => (&[tables::KEY][..], flat::prefix(rows, root)?),
        false => (
            &TREE[..],
            tables::inodes_prefix(root.volume_id, root.bucket_id),
        ),
    };
    for table in sources {
        for_each(rows, *table, &prefix, |_, inode: InodeShare| {
            let usage = usage_of(&inode);
            *sums.entry((inode.owner, inode.gid)).or_default() += usage;
            go_on()
        })?;
    }
    let stored = tables::owners_prefix(root.bucket_id);
    for_each(rows, tables::META, &stored, |_, row: OwnerUsage| {
        *sums.entry((row.user, row.gid)).or_default() += -row.usage.unwrap_or_default();
        Ok(())
    })?;
    Ok(changes(sums).collect())
}
