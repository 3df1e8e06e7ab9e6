//! Reserves the space of a deleted tree whose files have names outside of it, until the purge (docs/design/metadata.md).
//!
//! Suppose that `old/image` also has the name `new/image`, and that its content counts for `old`. The recursive deletion of
//! `old` frees that content at once, and only the purge charges it to `new`. Meanwhile, a writer could fill the quota again,
//! or extend `image` without a limit. So the purge holds a reservation, like a session, and writers wait for it.

use ozone_model::BucketQuota;
use ozone_proto::namespace::{
    Amount, BucketRow, DirRef, QuotaMode, Reservation, ReservationRecall, Usage,
};

use super::limits::{self, PURGE_SESSION};
use super::scopes::QuotaPath;
use crate::error::{OmError, Result, unless_refused};
use crate::state::apply::Apply;
use crate::state::namespace;

/// Maximum number of scopes in a bucket with a reservation of the purge.
const MAX_SCOPES: usize = 64;

/// Returns the bucket of `dir` if the purge has a reservation there.
fn reserving_bucket(apply: &Apply<'_>, dir: &DirRef) -> Result<Option<BucketRow>> {
    let bucket = namespace::bucket_by_id(apply, dir.volume(), dir.bucket())?;
    Ok(bucket.filter(|it| it.reservations().any(|it| it.session == PURGE_SESSION)))
}

/// Returns the refusal that makes the leader start the purge, and repeat the change.
pub(super) fn awaits_purge() -> OmError {
    let holders = ReservationRecall {
        bucket: 0,
        sessions: vec![PURGE_SESSION],
        only_waits: true,
    };
    let message = "The quota cannot count hard links in a deleted directory until the OM has purged it: try again.";
    OmError::Reserved(message.to_owned(), Box::new(holders))
}

/// Adds `space` to the reservation for the quotas of `directories`, and stores the bucket.
fn add(
    apply: &mut Apply<'_>,
    mut bucket: BucketRow,
    directories: Vec<u64>,
    space: u64,
) -> Result<()> {
    let all = &mut bucket.accounting.get_or_insert_default().reservations;
    let is_same =
        |it: &mut Reservation| it.session == PURGE_SESSION && it.directories == directories;
    let earlier = all.extract_if(.., is_same).last().and_then(|it| it.amount);
    all.push(Reservation {
        session: PURGE_SESSION,
        amount: Some(earlier.unwrap_or_default() + Amount { space, names: 0 }),
        upload: 0,
        directories,
    });
    // The scope of the bucket always has room, because an acknowledged write may need it.
    let scoped = |it: &&Reservation| it.session == PURGE_SESSION && !it.directories.is_empty();
    if bucket.reservations().filter(scoped).count() > MAX_SCOPES {
        return Err(awaits_purge());
    }
    apply.put_bucket(&bucket);
    Ok(())
}

/// Accompanies the recursive deletion of a directory in `parent`. `below` is its usage.
pub fn reserve(apply: &mut Apply<'_>, parent: &DirRef, below: Usage) -> Result<()> {
    if below.link_balance == 0 {
        return Ok(());
    }
    let bucket = namespace::bucket_by_id(apply, parent.volume(), parent.bucket())?;
    let Some(bucket) = bucket.filter(|it| it.quota_mode() != QuotaMode::Unlimited) else {
        return Ok(());
    };
    let path = QuotaPath::of(&*apply, &bucket, parent.parent_id)?;
    apply.command.count_items_read(path.rows_read);
    add(apply, bucket, path.ids(), below.amount().space)
}

/// Checks and reserves the growth of a hard-linked file, if its content counts for `dir` in a deleted tree.
pub(super) fn grow(apply: &mut Apply<'_>, dir: &DirRef, growth: Usage) -> Result<()> {
    if apply.usage.is_exempt || apply.is_mirror {
        return Ok(());
    }
    let Some(mut bucket) = reserving_bucket(apply, dir)? else {
        return Ok(());
    };
    if unless_refused(apply.check_reachable(dir))?.is_some() {
        return Ok(());
    }
    // Only a search of all names could find the quotas above the live ones.
    if bucket.has_directory_quotas() && !apply.usage.is_buffered {
        return Err(awaits_purge());
    }
    limits::check_bucket(apply, &mut bucket, growth)?;
    add(apply, bucket, Vec::new(), growth.amount().space)
}

/// Follows the purge of `dir`. The reservations end with the last deleted directory of its bucket.
pub fn release(apply: &mut Apply<'_>, dir: &DirRef) -> Result<()> {
    if let Some(mut bucket) = reserving_bucket(apply, dir)? {
        limits::drop_ended_reservations(&*apply, &mut bucket)?;
        apply.put_bucket(&bucket);
    }
    Ok(())
}
