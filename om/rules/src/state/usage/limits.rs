//! Enforces the quotas of users, volumes, buckets and directories. The messages begin as Apache Ozone's do.

use std::borrow::Cow;

use ozone_common::ids::SessionId;
use ozone_model::BucketQuota;
use ozone_om_schema::{BucketIdKey, BucketKey, InodeKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    Amount, BucketRow, DirRef, LocationRow, Quota, QuotaMode, Reservation, ReservationRecall,
    Usage, VolumeRow,
};
use ozone_proto::om::Status;

use super::scopes::QuotaPath;
use super::{held, unlinked, users};
use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of buckets in a volume with a space quota. Each change of their quotas reads them all.
const MAX_BUCKETS: usize = 10_000;
/// Holds the reservations for [deleted trees](super::deleted_trees). No mount has this session.
pub const PURGE_SESSION: u64 = 0;

pub fn exceeded(message: impl Into<String>) -> OmError {
    OmError::refused(Status::QuotaExceeded, message)
}

pub(crate) fn invalid(message: impl Into<String>) -> OmError {
    OmError::refused(Status::QuotaError, message)
}

/// Refuses `growth` if it takes `used` beyond `quota`. `kind` is `user`, `bucket` or `directory`.
pub(super) fn check(
    kind: &str,
    name: &str,
    quota: Quota,
    used: Usage,
    growth: Amount,
) -> Result<()> {
    let after = used.amount() + growth;
    if let Some(limit) = quota
        .space
        .filter(|limit| growth.space > 0 && after.space > *limit)
    {
        return Err(exceeded(format!(
            "The DiskSpace quota of {kind}:{name} exceeded quotaInBytes: {limit} Bytes but diskspace consumed: {} Bytes.",
            after.space
        )));
    }
    match quota
        .names
        .filter(|limit| growth.names > 0 && after.names > *limit)
    {
        None => Ok(()),
        Some(limit) => Err(exceeded(format!(
            "The namespace quota of {}{}:{name} exceeded: quotaInNamespace: {limit} but namespace consumed: {}.",
            kind[..1].to_uppercase(),
            &kind[1..],
            after.names
        ))),
    }
}

/// A quota that a whole bucket counts against: its own, or that of its owner.
pub struct Limit {
    pub kind: &'static str,
    pub name: String,
    pub quota: Quota,
    /// The space that only the bucket's held snapshots take.
    held: Amount,
    /// The same for the other buckets, as a part of `elsewhere`.
    held_elsewhere: Amount,
    /// The usage of the other buckets under this quota.
    pub(super) elsewhere: Amount,
    /// The charges of orphans: in the bucket, and as a part of `elsewhere`.
    unlinked: Amount,
    unlinked_elsewhere: Amount,
    /// The reservations for buffered changes in the other buckets.
    reservations: Vec<Reservation>,
}

impl Limit {
    fn add_elsewhere(&mut self, rows: &impl Rows, other: &users::Share) -> Result<()> {
        let mut bucket = Cow::Borrowed(&other.bucket);
        if bucket.reservations().next().is_some() {
            drop_ended_reservations(rows, bucket.to_mut())?;
        }
        let used = bucket.usage_with_uploads().amount();
        self.elsewhere = self.elsewhere + used + other.held + other.unlinked;
        self.held_elsewhere = self.held_elsewhere + other.held;
        self.unlinked_elsewhere = self.unlinked_elsewhere + other.unlinked;
        let buffered = bucket.reservations().filter(|it| it.upload == 0);
        self.reservations.extend(buffered.cloned());
        Ok(())
    }

    /// Returns the usage beside that of the bucket's files.
    pub(crate) fn beside(&self) -> Amount {
        self.held + self.unlinked + self.elsewhere
    }

    /// Returns the part of [`beside`](Self::beside) that only held snapshots take.
    pub(crate) fn held_in_all(&self) -> Amount {
        self.held + self.held_elsewhere
    }

    /// Returns the quota that is neither used nor reserved after `growth` of the bucket.
    pub fn free(&self, bucket: &BucketRow, growth: Amount) -> Amount {
        let taken = bucket.usage().amount() + bucket.reserved() + self.beside() + growth;
        let reserved = self.reservations.iter().filter_map(|it| it.amount);
        self.quota.free(reserved.fold(taken, |sum, it| sum + it))
    }

    fn check(&self, apply: &Apply<'_>, used: Usage, growth: Amount) -> Result<()> {
        let used = used + Usage::from(self.beside());
        let checked = check(self.kind, &self.name, self.quota, used, growth).map_err(|error| match self.held.space {
            0 => error,
            held => exceeded(format!(
                "{} Snapshots with dated holds take {held} bytes: release or delete them after their dates, or raise the quota.",
                error.message()
            )),
        });
        let orphans = self.unlinked + self.unlinked_elsewhere;
        checked.map_err(|error| {
            with_orphans(apply, error, self.quota, [used.amount(), orphans, growth])
        })
    }
}

/// Explains the refusal of `growth`. `orphans` is a part of `used`.
fn with_orphans(
    apply: &Apply<'_>,
    refusal: OmError,
    quota: Quota,
    [used, orphans, growth]: [Amount; 3],
) -> OmError {
    let lasting = used - (orphans - apply.usage.of_own_orphan);
    unlinked::explain(refusal, orphans, quota.free(lasting).covers(growth))
}

/// Returns the bucket's own limit, which may be empty, and then that of its owner, if there is one.
pub fn of_bucket(rows: &impl Rows, bucket: &BucketRow) -> Result<Vec<Limit>> {
    let held = held::beyond_usage(rows, bucket)?;
    let unlinked = unlinked::of_bucket(rows, bucket)?;
    let mut found = vec![Limit {
        kind: "bucket",
        name: bucket.name.clone(),
        quota: bucket.quota(),
        held,
        held_elsewhere: Amount::default(),
        elsewhere: Amount::default(),
        unlinked,
        unlinked_elsewhere: Amount::default(),
        reservations: Vec::new(),
    }];
    if bucket.charges_owner()
        && let Some(user) = users::limited(rows, &bucket.owner)?
    {
        let mut limit = Limit {
            kind: "user",
            name: bucket.owner.clone(),
            quota: user.quota.unwrap_or_default(),
            reservations: Vec::new(),
            ..found[0]
        };
        let own = Some((&*bucket.volume, &*bucket.name));
        for path in (user.charged_buckets.iter()).filter(|it| it.split_once('/') != own) {
            if let Some(other) = &*users::Share::of(rows, path)?
                && other.bucket.id() != bucket.id()
            {
                limit.add_elsewhere(rows, other)?;
            }
        }
        found.push(limit);
    }
    Ok(found)
}

pub(super) fn is_enforced(apply: &Apply<'_>, bucket: &BucketRow) -> bool {
    bucket.is_counted() && !apply.usage.is_exempt
}

/// Takes as much of `growth` as possible from the session's reservation for exactly the quotas of `directories`, which
/// are sorted. Returns that amount.
pub(super) fn pay(
    bucket: &mut BucketRow,
    session: u64,
    directories: &[u64],
    growth: Amount,
) -> Amount {
    let is_own = |it: &&mut Reservation| {
        (it.session, it.upload, it.directories.len()) == (session, 0, directories.len())
            && session != PURGE_SESSION
            && it
                .directories
                .iter()
                .all(|id| directories.binary_search(id).is_ok())
    };
    let state = bucket.accounting.get_or_insert_default();
    let Some(own) = state.reservations.iter_mut().find(is_own) else {
        return Amount::default();
    };
    let reserved = own.amount.unwrap_or_default();
    own.amount = Some(reserved - growth);
    reserved.zip(growth, u64::min)
}

/// A dimension that is paid for cannot fail, even if the quota was lowered since.
fn limits_of_unpaid(quota: Quota, unpaid: Amount) -> Quota {
    Quota {
        space: quota.space.filter(|_| unpaid.space > 0),
        names: quota.names.filter(|_| unpaid.names > 0),
    }
}

fn reserved<'a>(kind: &str, name: &str, by: impl Iterator<Item = &'a Reservation>) -> OmError {
    let holders = ReservationRecall {
        bucket: 0,
        sessions: by.map(|it| it.session).collect(),
        only_waits: true,
    };
    let message = format!(
        "The quota of {kind}:{name} is reserved for the writes of other mounts, or for hard links in a deleted directory: try again, or raise it."
    );
    OmError::Reserved(message, Box::new(holders))
}

/// Returns the usage of a directory with the orphans and reservations below it.
pub fn taken(
    rows: &impl Rows,
    bucket: &BucketRow,
    (id, row): (u64, &LocationRow),
) -> Result<Amount> {
    let used = row.usage.unwrap_or_default().amount() + unlinked::below(rows, bucket, id)?;
    let below = bucket
        .reservations()
        .filter(|it| it.directories.contains(&id));
    Ok(below.fold(used, |sum, it| sum + it.amount.unwrap_or_default()))
}

/// Like [`check_bucket`], after the operation has paid.
pub(super) fn check_directory(
    apply: &Apply<'_>,
    bucket: &mut BucketRow,
    (id, row): (u64, &LocationRow),
    change: Usage,
) -> Result<()> {
    let Some(quota) = row.quota.filter(|_| is_enforced(apply, bucket)) else {
        return Ok(());
    };
    let (name, growth) = (String::from_utf8_lossy(&row.name), change.amount());
    let quota = limits_of_unpaid(quota, growth - apply.usage.prepaid);
    if quota == Quota::default() {
        return Ok(());
    }
    let charged = unlinked::below(apply, bucket, id)?;
    let orphans = if apply.command.is_internal {
        Amount::default()
    } else {
        charged
    };
    let used = row.usage.unwrap_or_default().amount() + orphans;
    check("directory", &name, quota, used.into(), growth)
        .map_err(|error| with_orphans(apply, error, quota, [used, orphans, growth]))?;
    let fits = |bucket: &BucketRow| {
        taken(apply, bucket, (id, row)).map(|it| quota.free(it - charged + orphans).covers(growth))
    };
    if !fits(bucket)? {
        drop_ended_reservations(apply, bucket)?;
    }
    if fits(bucket)? {
        Ok(())
    } else {
        let below = bucket
            .reservations()
            .filter(|it| it.directories.contains(&id));
        Err(reserved("directory", &name, below))
    }
}

/// Pays for an upload or a buffered change from its reservation, and checks the rest against the free quota. Fails with
/// `QUOTA_RESERVED` if the change would fit after mounts have returned their reservations for buffered changes.
pub fn check_bucket(apply: &Apply<'_>, bucket: &mut BucketRow, change: Usage) -> Result<()> {
    if !bucket.is_limited() || !is_enforced(apply, bucket) {
        return Ok(());
    }
    let mut unpaid = change.amount() - apply.usage.prepaid;
    if apply.usage.is_buffered {
        unpaid = unpaid - pay(bucket, apply.command.session, &[], unpaid);
    }
    if unpaid == Amount::default() {
        return Ok(());
    }
    // Like the counters of the bucket, these rows lack the change.
    let before = apply.command.begin(apply.rows.base());
    let growth = change.amount();
    for mut limit in of_bucket(&before, bucket)? {
        limit.quota = limits_of_unpaid(limit.quota, unpaid);
        // The growth may be that of an orphan that has got a name.
        limit.unlinked = unlinked::of_bucket(apply, bucket)?;
        if apply.command.is_internal {
            // Neither a snapshot nor the replaced files may stand in the way of a restore.
            (limit.held, limit.unlinked) = Default::default();
        }
        limit.check(apply, bucket.usage(), growth)?;
        let fits = |bucket: &BucketRow| limit.free(bucket, Amount::default()).covers(growth);
        if !fits(bucket) {
            drop_ended_reservations(apply, bucket)?;
            limit.check(apply, bucket.usage_with_uploads(), growth)?;
        }
        if !fits(bucket) {
            let holders = bucket.reservations().chain(&limit.reservations);
            return Err(reserved(limit.kind, &limit.name, holders));
        }
    }
    Ok(())
}

/// Removes the reservations of sessions that have ended, and those of a purge that is complete.
pub fn drop_ended_reservations(rows: &impl Rows, bucket: &mut BucketRow) -> Result<()> {
    let root = namespace::bucket_root(bucket);
    let state = bucket.accounting.get_or_insert_default();
    for reservation in std::mem::take(&mut state.reservations) {
        let lasts = match reservation.session {
            PURGE_SESSION => {
                tables::DELETED_DIRECTORY.any(rows, &BucketIdKey::of(&root).inodes())?
            }
            session => tables::SESSION.contains(rows, &SessionId(session))?,
        };
        if lasts {
            state.reservations.push(reservation);
        }
    }
    Ok(())
}

/// Adds `directories` to the bucket's number of directories with a quota, and derives its mode.
pub fn update_mode(bucket: &mut BucketRow, directories: i64) {
    let is_limited = bucket.is_limited();
    let state = bucket.accounting.get_or_insert_default();
    state.directory_quotas = state.directory_quotas.saturating_add_signed(directories);
    state.set_mode(match (state.directory_quotas, is_limited) {
        (1.., _) => QuotaMode::Directories,
        (0, true) => QuotaMode::Bucket,
        (0, false) => QuotaMode::Unlimited,
    });
}

/// Removes the row of the directory `id` in the bucket of `dir`, and with it its usage and quota. Returns the usage.
pub fn remove_directory(apply: &mut Apply<'_>, dir: &DirRef, id: ObjectId) -> Result<Usage> {
    let (volume, bucket) = (dir.volume(), dir.bucket());
    let row = namespace::directory_location(apply, volume, bucket, id)?.unwrap_or_default();
    apply.delete(tables::DIRECTORY_ID, &InodeKey::new(volume, bucket, id));
    apply.paths.clear();
    if row.quota.is_some()
        && let Some(mut bucket) = namespace::bucket_by_id(apply, volume, bucket)?
    {
        update_mode(&mut bucket, -1);
        apply.put_bucket(&bucket);
    }
    Ok(row.usage.unwrap_or_default())
}

/// A quota with its usage, and with the further charges of orphans.
pub type Standing = (Quota, Usage, Amount);

/// Returns the quotas of `dir` and of its ancestors, up to the bucket and its owner.
pub fn above(rows: &impl Rows, dir: &DirRef) -> Result<Vec<Standing>> {
    match namespace::bucket_by_id(rows, dir.volume(), dir.bucket())? {
        Some(bucket) => on_path(rows, &bucket, &QuotaPath::of(rows, &bucket, dir.parent_id)?),
        None => Ok(Vec::new()),
    }
}

pub(super) fn on_path(
    rows: &impl Rows,
    bucket: &BucketRow,
    path: &QuotaPath,
) -> Result<Vec<Standing>> {
    let mut found = Vec::new();
    for (id, row) in &path.directories {
        let (quota, used) = (row.quota.unwrap_or_default(), row.usage.unwrap_or_default());
        found.push((quota, used, unlinked::below(rows, bucket, *id)?));
    }
    for limit in of_bucket(rows, bucket)? {
        let orphans = limit.unlinked + limit.unlinked_elsewhere;
        let used = bucket.usage() + Usage::from(limit.beside() - orphans);
        found.push((limit.quota, used, orphans));
    }
    Ok(found)
}

/// Returns the buckets of a volume, without links.
fn buckets(rows: &impl Rows, volume: &str) -> Result<Vec<BucketRow>> {
    let found = tables::BUCKET.scan(rows, &BucketKey::in_volume(volume), MAX_BUCKETS + 1)?;
    if found.len() > MAX_BUCKETS {
        return Err(refuse::invalid(format!(
            "a volume with a space quota can have at most {MAX_BUCKETS} buckets: use the quotas of buckets alone"
        )));
    }
    let buckets = found.into_iter().map(|(_, row)| row);
    Ok(buckets
        .filter(|bucket| !namespace::is_link(bucket))
        .collect())
}

/// Refuses the state unless the space quotas of the volume's buckets fit into its own. `unlimited` is the message for a
/// bucket without a space quota.
pub fn check_volume_space(apply: &Apply<'_>, volume: &VolumeRow, unlimited: &str) -> Result<()> {
    let limit = u64::try_from(volume.quota_bytes)
        .ok()
        .filter(|limit| *limit > 0);
    let Some(limit) = limit else {
        return Ok(());
    };
    let mut total: u64 = 0;
    for bucket in buckets(apply, &volume.name)? {
        total = total.saturating_add(bucket.quota().space.ok_or_else(|| invalid(unlimited))?);
    }
    match total <= limit {
        true => Ok(()),
        false => Err(exceeded(format!(
            "Total buckets quota in this volume should not be greater than volume quota : the total space quota is set to:{total}. But the volume space quota is:{limit}"
        ))),
    }
}

/// Refuses one more bucket or link in a volume whose namespace quota is used up.
pub fn check_volume_names(volume: &VolumeRow) -> Result<()> {
    let limit = u64::try_from(volume.quota_namespace).unwrap_or(0);
    if limit == 0 || volume.used_namespace < limit {
        return Ok(());
    }
    Err(exceeded(format!(
        "The namespace quota of Volume:{} exceeded: quotaInNamespace: {limit} but namespace consumed: {}.",
        volume.name,
        volume.used_namespace + 1
    )))
}

/// Returns `quota` with the requested changes: `None` keeps a limit, and -1 clears it. Refuses a limit below `used`.
/// `kind` names the object in messages.
pub fn changed(
    kind: &str,
    quota: Quota,
    used: Usage,
    [space, names]: [Option<i64>; 2],
) -> Result<Quota> {
    let limit = |what: &str, requested: Option<i64>, old: Option<u64>, used: u64| match requested {
        None => Ok(old),
        Some(-1) => Ok(None),
        Some(value @ ..=0) => Err(refuse::invalid(format!(
            "Invalid value for {what}Quota: {value}"
        ))),
        Some(value) if value.unsigned_abs() >= used => Ok(Some(value.unsigned_abs())),
        Some(_) => Err(invalid(format!(
            "Cannot update {kind} quota. {}{}Quota requested is less than used {what}Quota. Used: {used}.",
            what[..1].to_uppercase(),
            &what[1..]
        ))),
    };
    Ok(Quota {
        space: limit("space", space, quota.space, used.amount().space)?,
        names: limit("namespace", names, quota.names, used.amount().names)?,
    })
}
