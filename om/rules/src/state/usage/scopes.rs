//! The *scope* of an inode is the nearest directory with a quota, or else its bucket. A mount reserves quota in a
//! scope, and pays from it for the inodes that it knows to lie there (docs/design/metadata.md).
//!
//! Invariant: no inode leaves a scope that has a reservation. Each change of a scope begins a new epoch of the bucket,
//! which a mount learns with its next reservation.

use ozone_model::BucketQuota;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    BucketRow, DirRef, InodeRef, LocationRow, QuotaScope, Reservation, ReservationRecall,
};

use super::limits;
use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::limits::MAX_DEPTH;
use crate::state::namespace::{self, Slot};
use crate::store::rows::Rows;

/// The directories with a quota on the way up from a directory, itself included.
#[derive(Default)]
pub struct QuotaPath {
    /// Ids and rows, the nearest first.
    pub directories: Vec<(u64, LocationRow)>,
    pub(crate) rows_read: usize,
}

impl QuotaPath {
    pub fn of(rows: &impl Rows, bucket: &BucketRow, mut id: u64) -> Result<Self> {
        let (root, mut path) = (namespace::bucket_root(bucket), Self::default());
        while bucket.has_directory_quotas()
            && path.rows_read <= MAX_DEPTH
            && let Some(row) =
                namespace::directory_location(rows, root.volume(), root.bucket(), ObjectId(id))?
        {
            path.rows_read += 1;
            let own = std::mem::replace(&mut id, row.parent_id);
            if row.quota.is_some() {
                path.directories.push((own, row));
            }
        }
        Ok(path)
    }

    pub fn ids(&self) -> Vec<u64> {
        self.directories.iter().map(|(id, _)| *id).collect()
    }

    /// Returns the scope, or `None` for that of the bucket.
    pub fn nearest(&self) -> Option<u64> {
        self.directories.first().map(|(id, _)| *id)
    }
}

/// Whether reservations in the bucket have scopes.
pub fn are_used(bucket: &BucketRow) -> bool {
    bucket.has_directory_quotas()
}

/// Returns the scope of a file's content, or of a directory's entries.
pub fn of_inode(rows: &impl Rows, bucket: &BucketRow, inode: &InodeRef) -> Result<QuotaScope> {
    let root = namespace::bucket_root(bucket).bucket_id;
    let scope = |id| QuotaPath::of(rows, bucket, id).map(|path| path.nearest().unwrap_or(root));
    let found = namespace::find(rows, inode)?;
    let directory = match &found.slot {
        _ if namespace::is_dir(&found.row) => scope(inode.object_id)?,
        Slot::File(key) => scope(key.parent().0)?,
        // The names of a hard-linked file may lie in several scopes, and an unnamed file may get one anywhere.
        _ => 0,
    };
    let epoch = bucket
        .accounting
        .as_ref()
        .map_or(0, |state| state.scope_epoch);
    Ok(QuotaScope { directory, epoch })
}

/// Voids the scopes that mounts have learnt. The caller stores the bucket.
pub fn begin_epoch(apply: &Apply<'_>, bucket: &mut BucketRow) {
    bucket.accounting.get_or_insert_default().scope_epoch = apply.index;
}

/// Prepares for an entry of `from` that gets a name in `to`. If that lies in another scope, fails with `QUOTA_RESERVED`
/// while a mount may buffer growth of the entry.
pub(super) fn cross(
    apply: &mut Apply<'_>,
    mut bucket: BucketRow,
    (from, to): (&DirRef, &DirRef),
    is_directory: bool,
) -> Result<()> {
    if !are_used(&bucket) {
        return Ok(());
    }
    let old = QuotaPath::of(&*apply, &bucket, from.parent_id)?;
    let new = QuotaPath::of(&*apply, &bucket, to.parent_id)?;
    apply
        .command
        .count_items_read(old.rows_read + new.rows_read);
    let scope = old.nearest();
    if scope == new.nearest() {
        return Ok(());
    }
    limits::drop_ended_reservations(&*apply, &mut bucket)?;
    let is_affected = |it: &&Reservation| {
        // A directory may hold further scopes.
        let is_below = scope.is_none_or(|id| it.directories.contains(&id));
        it.directories.first().copied() == scope || (is_directory && is_below)
    };
    let mut sessions: Vec<u64> = bucket
        .reservations()
        .filter(|it| it.session != limits::PURGE_SESSION)
        .filter(is_affected)
        .map(|it| it.session)
        .collect();
    if !sessions.is_empty() {
        sessions.sort_unstable();
        sessions.dedup();
        let recall = ReservationRecall {
            bucket: to.bucket_id,
            sessions,
            only_waits: false,
        };
        let message = "A mount still buffers changes under the quota that the entry would leave: try again, or copy the entry.";
        return Err(OmError::Reserved(message.to_owned(), Box::new(recall)));
    }
    begin_epoch(apply, &mut bucket);
    apply.put_bucket(&bucket);
    Ok(())
}
