//! The quota that orphans take while a mount holds them (docs/design/metadata.md).
//!
//! They have counters of their own, because they outlast the directories of their names. Each orphan records its
//! *charge*. The counters follow from the orphans that an operation has written, so no operation can forget them.

use std::collections::BTreeMap;

use ozone_common::ids::SessionId;
use ozone_model::{BucketQuota, ContentUsage};
use ozone_om_schema::{BucketIdKey, FileId, InodeKey, KeptDraftKey, UnlinkedKey};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{
    Amount, BucketRow, Correction, DirRef, OrphanCharge, OrphanRow, Quota, Usage,
};
use ozone_proto::om::Status;

use super::scopes::QuotaPath;
use super::{kept, limits};
use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::state::namespace::unlink::UNKNOWN_HOLDERS;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// The orphans that the deletion of a bucket reads.
const MAX_SCANNED: usize = 1000;

fn counter(bucket: BucketId, directory: u64) -> UnlinkedKey {
    UnlinkedKey::new(FileId::new(bucket, ObjectId(directory)))
}

/// Returns the charges of a directory with a quota.
pub(crate) fn below(rows: &impl Rows, bucket: &BucketRow, directory: u64) -> Result<Amount> {
    let found = tables::UNLINKED.get(rows, &counter(bucket.id(), directory))?;
    Ok(found.unwrap_or_default().amount())
}

pub(super) fn of_bucket(rows: &impl Rows, bucket: &BucketRow) -> Result<Amount> {
    below(rows, bucket, bucket.id().0)
}

/// Adds `change` to one counter.
pub fn add(apply: &mut Apply<'_>, bucket: BucketId, directory: u64, change: Usage) -> Result<()> {
    if change != Usage::default() {
        let key = counter(bucket, directory);
        match tables::UNLINKED.get(apply, &key)?.unwrap_or_default() + change {
            sum if sum == Usage::default() => apply.delete(tables::UNLINKED, &key),
            sum => apply.put(tables::UNLINKED, &key, &sum),
        }
    }
    Ok(())
}

fn charged(orphan: &OrphanRow) -> Amount {
    let charge = orphan.charge.as_ref();
    charge.and_then(|it| it.amount).unwrap_or_default()
}

/// Returns each directory whose counter has the orphan, with its charge.
fn shares(orphan: &OrphanRow) -> impl Iterator<Item = (u64, Usage)> {
    let quotas = orphan.charge.iter().flat_map(|it| &it.quotas).copied();
    let all = quotas.chain([orphan.bucket_id]);
    all.map(|id| (id, charged(orphan).into()))
}

fn subtract(apply: &mut Apply<'_>, orphan: &OrphanRow) -> Result<()> {
    shares(orphan).try_for_each(|(id, it)| add(apply, BucketId(orphan.bucket_id), id, -it))
}

fn space_of(orphan: &OrphanRow) -> u64 {
    let inode = orphan.inode.as_ref();
    inode.map_or(0, |row| row.content_usage().amount().space)
}

fn amount_of(orphan: &OrphanRow) -> Amount {
    Amount {
        space: space_of(orphan),
        names: orphan.is_kept.into(),
    }
}

/// Returns the first charge of an orphan that had no name in the live tree, and belongs below `directories`.
pub fn placed(apply: &Apply<'_>, directories: &[u64]) -> Option<OrphanCharge> {
    let directory = *directories.first()?;
    let is_charged = apply.command.layout.has(Feature::ChargedOrphans);
    is_charged.then(|| OrphanCharge {
        amount: None,
        directory,
        quotas: directories.to_vec(),
    })
}

/// Makes the open files of a tree that the operation deletes in `parent` count for the quotas above it.
pub fn note_deleted_tree(apply: &mut Apply<'_>, bucket: &BucketRow, parent: &DirRef) -> Result<()> {
    if apply.command.layout.has(Feature::ChargedOrphans) {
        apply.usage.tree_quotas = QuotaPath::of(&*apply, bucket, parent.parent_id)?.ids();
    }
    Ok(())
}

/// An orphan that the operation has stored.
pub(super) struct Stored {
    key: InodeKey,
    old: Option<OrphanRow>,
    new: OrphanRow,
}

/// Frees the quota of the orphans that the operation has removed, and returns those that it has stored. It precedes the
/// checks of named files, because an orphan may have become one.
pub(super) fn release(apply: &mut Apply<'_>) -> Result<Vec<Stored>> {
    let (mut stored, mut removed) = (Vec::new(), Vec::new());
    if !apply.command.layout.has(Feature::ChargedOrphans) {
        return Ok(stored);
    }
    for (key, value) in apply.rows.changed_rows(tables::ORPHAN.name()) {
        let key = tables::ORPHAN.decode_key(key)?;
        let old = tables::ORPHAN.get(apply.rows.base(), &key)?;
        match value
            .map(|it| tables::ORPHAN.decode_value(it))
            .transpose()?
        {
            Some(new) => stored.push(Stored { key, old, new }),
            None => removed.extend(old),
        }
    }
    for orphan in &removed {
        subtract(apply, orphan)?;
        kept::settle(apply, Some(orphan), None)?;
    }
    for it in &stored {
        kept::settle(apply, it.old.as_ref(), Some(&it.new))?;
    }
    // Most deleted files were not open, and take no charge.
    stored.retain(|it| !it.new.is_only_kept() || charged(&it.new) != Amount::default());
    Ok(stored)
}

/// Returns the amount for which the orphan counts. A download or an incomplete copy ends by itself, and takes none.
fn due(rows: &impl Rows, orphan: &OrphanRow) -> Result<Amount> {
    let amount = amount_of(orphan);
    if orphan.is_kept || amount.space == 0 {
        return Ok(amount);
    }
    for session in orphan.sessions.iter().filter(|_| orphan.copy_of.is_none()) {
        let row = tables::SESSION.get(rows, &SessionId(*session))?;
        if *session == UNKNOWN_HOLDERS || row.is_some_and(|it| !it.without_leases) {
            return Ok(amount);
        }
    }
    Ok(Amount::default())
}

/// Describes a charge that contradicts its orphan. Only a kept draft must have one: others may have had no mount as a holder.
pub fn miscount(orphan: &OrphanRow) -> Option<String> {
    let (found, due) = (charged(orphan), amount_of(orphan));
    (found != due && (orphan.is_kept || found != Amount::default())).then(|| {
        format!(
            "quotas count {} bytes and {} names for it, instead of {} and {}: close, recover or delete it",
            found.space, found.names, due.space, due.names
        )
    })
}

/// Renews the charge of an orphan. Fails with `QUOTA_EXCEEDED` if it has grown beyond a quota.
pub(super) fn charge(apply: &mut Apply<'_>, Stored { key, old, mut new }: Stored) -> Result<()> {
    let amount = due(&*apply, &new)?;
    let is_settled = |it: &OrphanRow| it.charge == new.charge && charged(it) == amount;
    if old.as_ref().is_some_and(is_settled) {
        return Ok(());
    }
    let mut charge = new.charge.take().unwrap_or_else(|| OrphanCharge {
        directory: new.last_parent,
        ..Default::default()
    });
    let bucket = namespace::bucket_by_id(apply, key.volume, key.bucket)?;
    if let Some(mut bucket) = bucket.filter(|it| it.is_limited() || it.has_directory_quotas()) {
        let path = path_of(apply, &bucket, &charge)?;
        // A mount has reserved its buffered writes while the file had its name.
        let mut reserved_in = std::mem::replace(&mut charge.quotas, path.ids());
        match &old {
            Some(old) if amount.space > space_of(old) => {
                let space = amount.space - space_of(old);
                if old.charge.is_none() {
                    reserved_in = path.ids();
                }
                reserved_in.sort_unstable();
                apply.usage.of_own_orphan = charged(old);
                check_growth(apply, &mut bucket, (&path, &reserved_in), space)?;
            }
            None if amount.space > 0 && !new.is_kept => check_replacement(apply, &bucket, &path)?,
            _ => {}
        }
    } else {
        charge.quotas.clear();
    }
    charge.amount = Some(amount);
    new.charge = Some(charge);
    apply.put(tables::ORPHAN, &key, &new);
    old.iter().try_for_each(|it| subtract(apply, it))?;
    shares(&new).try_for_each(|(id, it)| add(apply, key.bucket, id, it))
}

/// Returns the quotas above the nearest directory of the charge that still has any.
fn path_of(apply: &Apply<'_>, bucket: &BucketRow, charge: &OrphanCharge) -> Result<QuotaPath> {
    for id in std::iter::once(&charge.directory).chain(&charge.quotas) {
        let path = QuotaPath::of(apply, bucket, *id)?;
        apply.command.count_items_read(path.rows_read);
        if path.nearest().is_some() {
            return Ok(path);
        }
    }
    Ok(QuotaPath::default())
}

fn check_growth(
    apply: &mut Apply<'_>,
    bucket: &mut BucketRow,
    (path, reserved_in): (&QuotaPath, &[u64]),
    space: u64,
) -> Result<()> {
    let growth = Amount { space, names: 0 };
    if std::mem::take(&mut apply.usage.is_buffered) {
        apply.usage.prepaid = limits::pay(bucket, apply.command.session, reserved_in, growth);
    }
    for (id, row) in &path.directories {
        limits::check_directory(apply, bucket, (*id, row), growth.into())?;
    }
    limits::check_bucket(apply, bucket, growth.into())?;
    apply.put_bucket(bucket);
    Ok(())
}

/// An upload may replace an open file in a full bucket, but only while earlier ones have not taken it beyond a quota.
fn check_replacement(apply: &Apply<'_>, bucket: &BucketRow, path: &QuotaPath) -> Result<()> {
    if !apply.usage.is_upload || !limits::is_enforced(apply, bucket) {
        return Ok(());
    }
    for (quota, used, unlinked) in limits::on_path(apply, bucket, path)? {
        let (used, Quota { space, .. }) = (used.amount(), quota);
        if let Some(limit) = space.filter(|it| (used.space..(used + unlinked).space).contains(it)) {
            let message = format!("The space quota of {limit} bytes is exceeded.");
            return Err(explain(limits::exceeded(message), unlinked, true));
        }
    }
    Ok(())
}

/// Whether orphans have taken a bucket with abandoned drafts beyond a quota. The OM sets drafts aside without a check, so
/// each further edit and crash would add another.
pub fn is_overdrawn_by_drafts(rows: &impl Rows, root: &DirRef) -> Result<bool> {
    let bucket = namespace::bucket_by_id(rows, root.volume(), root.bucket())?;
    let Some(bucket) = bucket.filter(|it| it.is_limited()) else {
        return Ok(false);
    };
    if !tables::KEPT_DRAFT.any(rows, &KeptDraftKey::with_prefix(root, b""))? {
        return Ok(false);
    }
    let quotas = limits::on_path(rows, &bucket, &QuotaPath::default())?;
    Ok(quotas.into_iter().any(|(quota, used, unlinked)| {
        let all = used.amount() + unlinked;
        unlinked.names > 0
            && (quota.space.is_some_and(|it| all.space > it)
                || quota.names.is_some_and(|it| all.names > it))
    }))
}

/// Adds the share of orphans to the refusal by a quota. `may_end` is whether their close would make room.
pub(super) fn explain(refusal: OmError, unlinked: Amount, may_end: bool) -> OmError {
    if unlinked == Amount::default() {
        return refusal;
    }
    let message = format!(
        "{} Deleted files that are still open, and kept drafts, take {} bytes: close or delete them, or raise the quota.",
        refusal.message(),
        unlinked.space
    );
    match may_end {
        true => OmError::StillOpen(Status::QuotaExceeded, message),
        false => limits::exceeded(message),
    }
}

/// Refuses the deletion of a bucket if open files would escape its quota, or that of its owner.
pub fn check_closed(apply: &Apply<'_>, bucket: &BucketRow) -> Result<()> {
    // The counter still has the drafts that the deletion has removed.
    let mut open = of_bucket(apply, bucket)?;
    for (key, _) in apply
        .rows
        .changed_rows(tables::ORPHAN.name())
        .filter(|(_, new)| new.is_none())
    {
        let old = tables::ORPHAN.get(apply.rows.base(), &tables::ORPHAN.decode_key(key)?)?;
        open = open - old.as_ref().map(charged).unwrap_or_default();
    }
    if !bucket.is_limited() || open.space == 0 {
        return Ok(());
    }
    let orphans = tables::ORPHAN.scan(apply, &BucketIdKey::of_row(bucket).inodes(), MAX_SCANNED)?;
    if orphans.len() < MAX_SCANNED
        && orphans
            .iter()
            .all(|(_, it)| it.is_kept || charged(it).space == 0)
    {
        return Ok(());
    }
    let message = format!(
        "Bucket {} has deleted files that are still open, and count against a quota: close them",
        bucket.name
    );
    Err(OmError::StillOpen(Status::BucketNotEmpty, message))
}

/// Returns the differences between the charges in a bucket and its counters. Blocks.
pub fn compare(rows: &impl Rows, root: &DirRef) -> Result<Vec<Correction>> {
    let mut sums: BTreeMap<u64, Usage> = BTreeMap::new();
    tables::ORPHAN.for_each(rows, BucketIdKey::of(root).inodes(), |_, orphan| {
        shares(&orphan).for_each(|(id, it)| *sums.entry(id).or_default() += it);
        Ok(())
    })?;
    tables::UNLINKED.for_each(rows, UnlinkedKey::in_bucket(root.bucket()), |key, sum| {
        *sums.entry(key.directory.object.0).or_default() += -sum;
        Ok(())
    })?;
    sums.retain(|_, it| *it != Usage::default());
    let corrections = sums.into_iter().map(|(directory, it)| Correction {
        directory,
        change: None,
        unlinked: Some(it),
    });
    Ok(corrections.collect())
}
