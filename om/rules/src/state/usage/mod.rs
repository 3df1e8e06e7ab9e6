//! The usage of every directory and bucket, including all that lies below it (docs/design/metadata.md).
//!
//! An operation records its changes by directory. When it has succeeded, [`settle`] adds them to all ancestors and
//! checks their quotas, so only the net effect counts: replacing a key in a full bucket is allowed.

pub mod boundaries;
pub mod deleted_trees;
pub mod held;
pub mod kept;
pub mod limits;
pub mod owners;
pub mod recount;
pub mod scopes;
pub(crate) mod shared;
pub mod unlinked;
pub mod users;

use std::collections::BTreeMap;

use ozone_model::ContentUsage;
use ozone_om_schema::{FileId, InodeKey};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::namespace::{Amount, BucketRow, DirRef, InodeRow, LocationRow, Usage};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::limits::MAX_DEPTH;
use crate::state::namespace::{self, Slot, links};
use crate::store::rows::Rows;
use crate::tables;

/// The changes of one operation that are not in the counters yet.
#[derive(Debug, Default)]
pub struct PendingUsage {
    /// By volume, bucket and directory id.
    changes: BTreeMap<(VolumeId, BucketId), BTreeMap<ObjectId, Usage>>,
    /// The growth of hard-linked files, each with the directory for which it counts.
    linked_growth: Vec<(DirRef, Usage)>,
    /// The operation may exceed quotas, because it removes a name or repairs counters.
    pub is_exempt: bool,
    /// A mount has acknowledged the change already, and has reserved quota for it.
    pub is_buffered: bool,
    /// The quota that this operation has taken out of reservations.
    pub prepaid: Amount,
    /// The operation stores a whole key, whose content no quota has counted yet.
    pub is_upload: bool,
    /// The directories with a quota above the tree that the operation deletes or purges.
    pub tree_quotas: Vec<u64>,
    /// The charge of the orphan that the operation extends. No close of other files frees it.
    of_own_orphan: Amount,
}

/// Returns the usage of a name without its content.
pub fn of_name(is_directory: bool) -> Usage {
    Usage {
        names: 1,
        directories: is_directory.into(),
        ..Usage::default()
    }
}

impl PendingUsage {
    /// Returns the number of directories whose ancestors [`settle`] will visit.
    pub fn directories(&self) -> usize {
        self.changes.values().map(BTreeMap::len).sum()
    }
}

/// Returns the usage of a part of a multipart upload. It counts for the bucket alone.
pub fn of_part(row: &InodeRow) -> Usage {
    Usage {
        size: 0,
        ..row.content_usage()
    }
}

/// Returns the usage below the directory `id` in the bucket of `dir`.
pub fn below(rows: &impl Rows, dir: &DirRef, id: ObjectId) -> Result<Usage> {
    let location = namespace::directory_location(rows, dir.volume(), dir.bucket(), id)?;
    Ok(location.and_then(|row| row.usage).unwrap_or_default())
}

impl Apply<'_> {
    /// Adds `change` to the usage of `dir`.
    pub fn account(&mut self, dir: &DirRef, change: Usage) {
        if dir.bucket_id != 0 && change != Usage::default() {
            let bucket = self.usage.changes.entry((dir.volume(), dir.bucket()));
            *bucket.or_default().entry(dir.parent()).or_default() += change;
        }
    }

    /// Accounts for a change of the content in `slot`, from the usage `before` to that of `row`. `dir` may be any
    /// directory of the bucket.
    pub fn account_content(
        &mut self,
        dir: &DirRef,
        slot: &Slot,
        before: Usage,
        row: &InodeRow,
    ) -> Result<()> {
        let change = row.content_usage() - before;
        let parent = match slot {
            _ if change == Usage::default() => None,
            Slot::Inode(_) => {
                links::first(self, FileId::of(dir, row))?.map(|(directory, _)| directory)
            }
            Slot::Directory(key) | Slot::File(key) => Some(key.parent()),
            Slot::Key { .. } | Slot::Version(_) | Slot::Draft(_) => Some(dir.bucket().root()),
            _ => None,
        };
        if let Some(parent) = parent {
            let dir = dir.with_parent(parent);
            self.account(&dir, change);
            if change.space > 0 && matches!(slot, Slot::Inode(_)) {
                self.usage.linked_growth.push((dir, change));
            }
        }
        Ok(())
    }
}

/// Adds the operation's changes to the counters. Fails with `QUOTA_EXCEEDED` if one that grows passes its quota.
pub fn settle(apply: &mut Apply<'_>) -> Result<()> {
    let orphans = unlinked::release(apply)?;
    for (dir, growth) in std::mem::take(&mut apply.usage.linked_growth) {
        deleted_trees::grow(apply, &dir, growth)?;
    }
    for ((volume, id), changes) in std::mem::take(&mut apply.usage.changes) {
        let Some(mut bucket) = namespace::bucket_by_id(apply, volume, id)? else {
            continue;
        };
        let live = settle_directories(apply, &mut bucket, changes)?;
        held::add_link_balance(apply, &bucket, live.link_balance)?;
        let total = live.without_link_balance() + shared::settle(apply, &bucket)?;
        if total == Usage::default() {
            continue;
        }
        limits::check_bucket(apply, &mut bucket, total)?;
        debug_assert!(
            apply.is_trial() || !bucket.is_counted() || bucket.usage().names + total.names >= 0,
            "the names of bucket {id} underflow"
        );
        bucket.used_namespace = bucket.used_namespace.saturating_add_signed(total.names);
        bucket.used_bytes = bucket.used_bytes.saturating_add_signed(total.space);
        let state = bucket.accounting.get_or_insert_default();
        state.directories += total.directories;
        state.size = state.size.wrapping_add(total.size);
        apply.put_bucket(&bucket);
    }
    orphans
        .into_iter()
        .try_for_each(|it| unlinked::charge(apply, it))
}

/// Adds the changes to their directories and to all ancestors. Returns the sum that reaches the bucket: a change below a
/// deleted directory does not, because the deletion has freed the whole subtree.
fn settle_directories(
    apply: &mut Apply<'_>,
    bucket: &mut BucketRow,
    changes: BTreeMap<ObjectId, Usage>,
) -> Result<Usage> {
    let root = namespace::bucket_root(bucket);
    let mut total = Usage::default();
    let mut ancestors: BTreeMap<ObjectId, (LocationRow, Usage)> = BTreeMap::new();
    for (mut id, change) in changes {
        // A trial has no consistent view, so it may see a cycle.
        let limit = if apply.is_trial() {
            MAX_DEPTH
        } else {
            usize::MAX
        };
        for _ in 0..limit {
            if id == root.bucket().root() {
                total += change;
                break;
            }
            if !ancestors.contains_key(&id) {
                apply.command.count_items_read(1);
                let row = namespace::directory_location(apply, root.volume(), root.bucket(), id)?;
                ancestors.extend(row.map(|row| (id, (row, Usage::default()))));
            }
            let Some((row, sum)) = ancestors.get_mut(&id) else {
                break;
            };
            *sum += change;
            id = ObjectId(row.parent_id);
        }
    }
    if scopes::are_used(bucket) && std::mem::take(&mut apply.usage.is_buffered) {
        let limited = ancestors.iter().filter(|(_, (row, _))| row.quota.is_some());
        let limited: Vec<u64> = limited.map(|(id, _)| id.0).collect();
        apply.usage.prepaid = limits::pay(bucket, apply.command.session, &limited, total.amount());
    }
    for (id, (mut row, change)) in ancestors {
        if change != Usage::default() {
            limits::check_directory(apply, bucket, (id.0, &row), change)?;
            *row.usage.get_or_insert_default() += change;
            let key = InodeKey::of(&root, id);
            apply.put(tables::DIRECTORY_ID, &key, &row);
        }
    }
    Ok(total)
}
