//! The usage of each user and group in a bucket (docs/design/metadata.md).
//!
//! One row counts the inodes that have one owner and one group. The changes follow from the inode rows that an operation
//! has written, so no operation can forget them.

use std::collections::BTreeMap;

use ozone_kv::{KeyCodec, Table};
use ozone_model::ContentUsage;
use ozone_om_schema::{BucketIdKey, BucketIds, ObjectKey, OwnerKey, OwnerShare};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{DirRef, InodeKind, InodeRow, InodeShare, OwnerUsage, Usage};

use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::namespace::flat;
use crate::store::rows::Rows;
use crate::tables;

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
    if apply.is_trial() {
        return Ok(());
    }
    let mut buckets = BTreeMap::new();
    for table in [tables::FILE, tables::DIRECTORY] {
        sum_changes(apply, table, &mut buckets, |key| Ok(key.bucket()))?;
    }
    sum_changes(apply, tables::INODE, &mut buckets, |key| Ok(key.bucket))?;
    sum_changes(apply, tables::KEY, &mut buckets, |key| {
        bucket_of(apply, &key)
    })?;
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

/// Adds the operation's changes of one table to the sums of their buckets.
fn sum_changes<K: KeyCodec>(
    apply: &Apply<'_>,
    table: Table<K, InodeRow>,
    buckets: &mut BTreeMap<BucketId, Sums>,
    bucket_of: impl Fn(K) -> Result<BucketId>,
) -> Result<()> {
    for (key, new) in apply.rows.changed_rows(table.name()) {
        let key = table.decode_key(key)?;
        let old: Option<OwnerShare> = table.get_as(apply.rows.base(), &key)?;
        let new = new.map(|row| table.decode_value_as(row)).transpose()?;
        if old == new {
            continue;
        }
        let sums = buckets.entry(bucket_of(key)?).or_default();
        let removed = old.map(|OwnerShare(inode)| (-usage_of(&inode), inode));
        let added = new.map(|OwnerShare(inode)| (usage_of(&inode), inode));
        for (change, inode) in removed.into_iter().chain(added) {
            *sums.entry((inode.owner, inode.gid)).or_default() += change;
        }
    }
    Ok(())
}

fn bucket_of(rows: &impl Rows, key: &ObjectKey) -> Result<BucketId> {
    let found: Option<BucketIds> = tables::BUCKET.get_as(rows, &key.bucket())?;
    let id = found.and_then(|it| it.inode).map(|it| BucketId(it.id));
    id.ok_or_else(|| OmError::Storage("keyTable: a row has no bucket".into()))
}

/// Adds a change to the row of its user and group.
pub fn add(apply: &mut Apply<'_>, bucket: BucketId, change: OwnerUsage) -> Result<()> {
    let key = OwnerKey::new(bucket, &change.user, change.gid);
    let stored = tables::OWNER_USAGE.get(apply, &key)?.unwrap_or_default();
    let sum = stored.usage.unwrap_or_default() + change.usage.unwrap_or_default();
    if sum == Usage::default() {
        apply.delete(tables::OWNER_USAGE, &key);
    } else {
        let usage = Some(sum);
        apply.put(tables::OWNER_USAGE, &key, &OwnerUsage { usage, ..change });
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
    let mut count = |OwnerShare(inode)| {
        let usage = usage_of(&inode);
        *sums.entry((inode.owner, inode.gid)).or_default() += usage;
        go_on()
    };
    let bucket = BucketIdKey::of(root);
    if root.is_object_store() {
        let objects = flat::bucket_key(rows, root)?.objects(b"");
        tables::KEY.for_each_as(rows, objects, |_, inode| count(inode))?;
    } else {
        for table in [tables::FILE, tables::DIRECTORY] {
            table.for_each_as(rows, bucket.entries(), |_, inode| count(inode))?;
        }
    }
    tables::INODE.for_each_as(rows, bucket.inodes(), |_, inode| count(inode))?;
    tables::OWNER_USAGE.for_each(rows, OwnerKey::in_bucket(root.bucket()), |_, row| {
        *sums.entry((row.user, row.gid)).or_default() += -row.usage.unwrap_or_default();
        Ok(())
    })?;
    Ok(changes(sums).collect())
}
