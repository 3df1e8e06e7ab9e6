//! The usage of [kept files](crate::state::namespace::kept_files). It refuses no write: they give way instead.
//!
//! A *scope* is a bucket, or a directory that had a quota when a name below it was removed. It counts these names, and the
//! space of their orphans. While a session holds an orphan, that cannot give way, and counts as [unlinked](super::unlinked).

use ozone_model::ContentUsage;
use ozone_om_schema::KeptUsageKey;
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::namespace::{Amount, DirRef, KeptUsageRow, OrphanRow};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::store::rows::Rows;
use crate::tables;

const ONE_NAME: Amount = Amount { space: 0, names: 1 };

/// Returns the usage of a scope.
pub fn below(rows: &impl Rows, bucket: BucketId, directory: u64) -> Result<Amount> {
    let found = tables::KEPT_USAGE.get(rows, &KeptUsageKey::of(bucket, directory))?;
    Ok(found.and_then(|it| it.amount).unwrap_or_default())
}

pub fn of_bucket(rows: &impl Rows, bucket: BucketId) -> Result<Amount> {
    below(rows, bucket, bucket.0)
}

/// Changes the usage of the scopes. Returns a number that the first has not returned since it was empty.
fn update(
    apply: &mut Apply<'_>,
    root: &DirRef,
    scopes: &[u64],
    change: impl Fn(Amount) -> Amount,
) -> Result<u64> {
    let mut first = None;
    for scope in scopes {
        let key = KeptUsageKey::of(root.bucket(), *scope);
        let old = tables::KEPT_USAGE.get(apply, &key)?.unwrap_or_default();
        let amount = change(old.amount.unwrap_or_default());
        let is_added = amount.names > old.amount.unwrap_or_default().names;
        let new = KeptUsageRow {
            volume_id: root.volume_id,
            amount: Some(amount),
            sequence: old.sequence + u64::from(is_added),
        };
        first.get_or_insert(new.sequence);
        match amount == Amount::default() {
            true => apply.delete(tables::KEPT_USAGE, &key),
            false => apply.put(tables::KEPT_USAGE, &key, &new),
        }
    }
    Ok(first.unwrap_or(0))
}

/// Counts a new entry, and returns its sequence number. The first scope is the bucket.
pub(crate) fn add_name(apply: &mut Apply<'_>, root: &DirRef, scopes: &[u64]) -> Result<u64> {
    update(apply, root, scopes, |it| it + ONE_NAME)
}

pub(crate) fn remove_name(apply: &mut Apply<'_>, root: &DirRef, scopes: &[u64]) -> Result<()> {
    update(apply, root, scopes, |it| it - ONE_NAME).map(drop)
}

/// Returns the space that the end of the orphan's last entry frees.
pub(crate) fn space_of(orphan: &OrphanRow) -> u64 {
    let inode = orphan.inode.as_ref().filter(|_| orphan.is_only_kept());
    inode.map_or(0, |row| row.content_usage().amount().space)
}

/// Follows each change of an orphan.
pub(super) fn settle(
    apply: &mut Apply<'_>,
    old: Option<&OrphanRow>,
    new: Option<&OrphanRow>,
) -> Result<()> {
    for (orphan, is_new) in [(new, true), (old, false)] {
        let space = orphan.map_or(0, space_of);
        if let Some(orphan) = orphan.filter(|_| space > 0) {
            let root = DirRef::root(VolumeId(orphan.volume_id), BucketId(orphan.bucket_id));
            let amount = Amount { space, names: 0 };
            let change = |it: Amount| if is_new { it + amount } else { it - amount };
            update(apply, &root, &orphan.kept_in, change)?;
        }
    }
    Ok(())
}
