//! The quota of a user, which limits the sum of the buckets that the user owns (docs/design/metadata.md).
//!
//! Invariant: the row of a user with a quota lists exactly these buckets, and each has `charges_owner`. The user has no
//! counters that could differ from theirs.

use std::sync::Arc;

use ozone_kv::Keys;
use ozone_model::BucketQuota;
use ozone_om_schema::{BucketKey, UserKey};
use ozone_proto::namespace::{Amount, BucketRow, QuotaMode, UserRow};

use super::{held, limits, unlinked};
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of buckets of a user with a quota. Growth without a reservation reads them all.
const MAX_BUCKETS: usize = 100;

/// Returns the row of a user that has a quota.
pub fn limited(rows: &impl Rows, name: &str) -> Result<Option<UserRow>> {
    let found = tables::USER.get(rows, &UserKey::new(name))?;
    Ok(found.filter(|user| user.quota.is_some()))
}

/// Returns the buckets that count against the user's quota.
pub fn charged(rows: &impl Rows, user: &UserRow) -> Result<Vec<BucketRow>> {
    let paths = user.charged_buckets.iter();
    paths.filter_map(|it| at(rows, it).transpose()).collect()
}

fn at(rows: &impl Rows, path: &str) -> Result<Option<BucketRow>> {
    let (volume, name) = path.split_once('/').unwrap_or_default();
    tables::BUCKET.get(rows, &BucketKey::new(volume, name))
}

/// The amounts that a bucket takes of its owner's quota.
pub(super) struct Share {
    pub(super) bucket: BucketRow,
    /// The space of its held snapshots.
    pub(super) held: Amount,
    /// The charges of its orphans.
    pub(super) unlinked: Amount,
}

impl Share {
    /// Returns the share of a charged bucket. Apply keeps it until it changes, because each write needs all of them.
    pub(super) fn of(rows: &impl Rows, path: &str) -> Result<Arc<Option<Self>>> {
        match rows.derived() {
            Some(kept) => kept.get(rows, path, |rows| Self::read(rows, path)),
            None => Self::read(rows, path).map(Arc::new),
        }
    }

    fn read(rows: &impl Rows, path: &str) -> Result<Option<Self>> {
        let Some(bucket) = at(rows, path)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            held: held::beyond_usage(rows, &bucket)?,
            unlinked: unlinked::of_bucket(rows, &bucket)?,
            bucket,
        }))
    }
}

/// Returns the buckets of a user, without links. It reads all buckets if the user has no quota yet.
pub fn owned(rows: &impl Rows, name: &str) -> Result<Vec<BucketRow>> {
    if let Some(user) = limited(rows, name)? {
        return charged(rows, &user);
    }
    let mut found = Vec::new();
    tables::BUCKET.for_each(rows, Keys::all(), |_, bucket| {
        if bucket.owner == name && !namespace::is_link(&bucket) {
            found.push(bucket);
        }
        check_count(name, found.len())
    })?;
    Ok(found)
}

/// Returns the usage of the buckets, with their held snapshots and orphans.
pub fn used(rows: &impl Rows, buckets: &[BucketRow]) -> Result<Amount> {
    buckets.iter().try_fold(Amount::default(), |sum, bucket| {
        let beside = held::beyond_usage(rows, bucket)? + unlinked::of_bucket(rows, bucket)?;
        Ok(sum + bucket.usage_with_uploads().amount() + beside)
    })
}

fn check_count(name: &str, buckets: usize) -> Result<()> {
    if buckets <= MAX_BUCKETS {
        return Ok(());
    }
    Err(limits::exceeded(format!(
        "With a quota, user {name} can own at most {MAX_BUCKETS} buckets: delete some, or use the quota of a volume."
    )))
}

fn path_of(bucket: &BucketRow) -> String {
    format!("{}/{}", bucket.volume, bucket.name)
}

/// Makes the bucket count if `user` has a quota, and otherwise ends that. The caller stores both.
pub fn link(user: &mut UserRow, bucket: &mut BucketRow) {
    user.charged_buckets
        .extend(user.quota.map(|_| path_of(bucket)));
    bucket.accounting.get_or_insert_default().charges_owner = user.quota.is_some();
    limits::update_mode(bucket, 0);
}

/// Charges a bucket to its new owner, if that has a quota. The caller stores the bucket.
pub fn add(apply: &mut Apply<'_>, bucket: &mut BucketRow) -> Result<()> {
    let Some(mut user) = limited(apply, &bucket.owner)? else {
        return Ok(());
    };
    let before = used(apply, &charged(apply, &user)?)?;
    link(&mut user, bucket);
    check_count(&bucket.owner, user.charged_buckets.len())?;
    held::recount(apply, bucket)?;
    let growth = used(apply, std::slice::from_ref(bucket))?;
    let quota = user.quota.unwrap_or_default();
    limits::check("user", &bucket.owner, quota, before.into(), growth)?;
    apply.put(tables::USER, &UserKey::new(&bucket.owner), &user);
    Ok(())
}

/// Takes a bucket off the list of its owner.
pub fn remove(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<()> {
    if let Some(mut user) = limited(apply, &bucket.owner)? {
        let path = path_of(bucket);
        user.charged_buckets.retain(|it| *it != path);
        apply.put(tables::USER, &UserKey::new(&bucket.owner), &user);
    }
    Ok(())
}

/// Gives a bucket and its usage to `owner`. The caller stores the bucket.
pub fn set_owner(apply: &mut Apply<'_>, bucket: &mut BucketRow, owner: &str) -> Result<()> {
    if bucket.owner == owner || namespace::is_link(bucket) {
        owner.clone_into(&mut bucket.owner);
        return Ok(());
    }
    // Mounts may have buffered changes without a reservation.
    if bucket.quota_mode() == QuotaMode::Unlimited && limited(apply, owner)?.is_some() {
        return Err(limits::invalid(format!(
            "User {owner} has a quota: run `ozone sh bucket update /{} --user {owner}`.",
            path_of(bucket)
        )));
    }
    if bucket.charges_owner() {
        remove(apply, bucket)?;
        link(&mut UserRow::default(), bucket);
    }
    owner.clone_into(&mut bucket.owner);
    add(apply, bucket)
}
