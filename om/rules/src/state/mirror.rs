//! The fence of a mirror's target: no client but the mirror changes its tree (docs/design/snapshots.md).
//!
//! The OM's own commands pass, because they move or purge data. The trash and lifecycle rules skip fenced buckets.

use ozone_om_schema::{BucketIdKey, BucketMirror};
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::namespace::{BucketRow, DirRef, DraftRow, InodeRow, MirrorPhase, MirrorState};
use ozone_proto::om::Status;

use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace::{self, drafts};
use crate::store::rows::Rows;
use crate::tables;

const STAGE_PREFIX: &str = ".ozone-mirror-";
const STAGE_ID_LENGTH: usize = 32;

fn fence(state: Option<&MirrorState>) -> Option<&MirrorState> {
    state.filter(|it| it.phase() != MirrorPhase::FailedOver)
}

pub fn is_fenced(bucket: &BucketRow) -> bool {
    fence(bucket.mirror.as_deref()).is_some()
}

/// Whether the bucket receives, or has received, the passes of an import.
pub fn is_import(bucket: &BucketRow) -> bool {
    bucket.mirror.as_ref().is_some_and(|it| it.is_import)
}

/// Also true for a bucket that is no target.
pub fn is_between_rounds(bucket: &BucketRow) -> bool {
    bucket.mirror.as_ref().is_none_or(|it| it.pending.is_none())
}

/// Returns the name below which the pending round keeps the entries that have no path.
pub fn stage_name(bucket: &BucketRow) -> String {
    // No entry of a snapshot can know the snapshot's random id.
    let round = bucket.mirror.as_ref().and_then(|it| it.pending.as_ref());
    let id = round
        .iter()
        .flat_map(|it| it.source_id.chars())
        .filter(char::is_ascii_alphanumeric);
    format!(
        "{STAGE_PREFIX}{}",
        id.take(STAGE_ID_LENGTH).collect::<String>()
    )
}

/// Returns the path of `key` inside the stage of any round, which is empty for the stage itself. A clone or a failback can
/// take a stage to a bucket that is no target. There, only a name with the whole id of a snapshot counts.
pub(crate) fn path_in_stage(key: &str, is_target: bool) -> Option<&str> {
    let rest = key.strip_prefix(STAGE_PREFIX)?;
    let (id, inner) = rest.split_once('/').unwrap_or((rest, ""));
    let is_whole = id.len() == STAGE_ID_LENGTH && id.bytes().all(|it| it.is_ascii_hexdigit());
    (is_whole || (is_target && id.len() <= STAGE_ID_LENGTH)).then_some(inner)
}

/// Whether the draft belongs to a round that can continue.
pub fn needs_draft(rows: &impl Rows, bucket: BucketId, record: &DraftRow) -> Result<bool> {
    Ok(record.session == drafts::MIRROR
        && namespace::bucket_by_id(rows, VolumeId(record.volume_id), bucket)?
            .is_some_and(|it| !is_between_rounds(&it)))
}

/// Whether `row` is a draft whose data a round has begun, but not completed. Only the OM may open it: see [`check_received`].
pub fn is_incomplete_draft(row: &InodeRow) -> bool {
    let receipt = row.receipt.as_ref();
    !row.draft_key.is_empty() && receipt.is_some_and(|it| it.began != 0 && !it.is_complete)
}

/// Refuses to open a draft that a mirror or an import still fills. Mounts see it under the name of its key.
pub fn check_received(rows: &impl Rows, root: &DirRef, row: &InodeRow) -> Result<()> {
    // The draft of a mount can inherit a receipt from its object.
    if is_incomplete_draft(row)
        && drafts::record(rows, root, &row.draft_key)?
            .is_some_and(|it| it.session == drafts::MIRROR)
    {
        let message = "the file has not arrived yet: wait for its mirror or its import, or repeat that command";
        return Err(OmError::refused(Status::NoData, message));
    }
    Ok(())
}

/// Refuses a snapshot of half a round.
pub fn check_between_rounds(bucket: &BucketRow) -> Result<()> {
    if is_between_rounds(bucket) {
        return Ok(());
    }
    let reason = match is_import(bucket) {
        true => "is receiving an import: try again after its last pass",
        false => "has received only a part of a round of its mirror: try again after the round",
    };
    let message = format!("{}/{} {reason}", bucket.volume, bucket.name);
    Err(OmError::refused(Status::InvalidSnapshotError, message))
}

/// Refuses to restore a fenced bucket, unless its mirror rolls it back to `snapshot`.
pub fn check_restorable(bucket: &BucketRow, snapshot: &str) -> Result<()> {
    check(bucket.mirror.as_deref().filter(|state| {
        state.phase() != MirrorPhase::RollingBack
            || state
                .complete
                .as_ref()
                .is_none_or(|it| it.snapshot != snapshot)
    }))
}

/// Refuses with `READ_ONLY` if the bucket of `dir` is fenced.
pub fn check_writable(rows: &impl Rows, dir: &DirRef) -> Result<()> {
    check_bucket(rows, &BucketIdKey::of(dir))
}

fn check_bucket(rows: &impl Rows, id: &BucketIdKey) -> Result<()> {
    let Some(key) = tables::BUCKET_ID.get(rows, id)? else {
        return Ok(());
    };
    let found: Option<BucketMirror> = tables::BUCKET.get_as(rows, &key)?;
    // An unfinished clone is fenced too: a request can guess its ids.
    if found.as_ref().is_some_and(|it| it.hidden) {
        return Err(refuse::no_directory(id.bucket.0));
    }
    check(found.and_then(|it| it.mirror).as_ref())
}

fn check(state: Option<&MirrorState>) -> Result<()> {
    let Some(state) = fence(state) else {
        return Ok(());
    };
    let source = &state.source_name;
    let message = match state.is_import {
        true => format!(
            "the bucket is a read-only import of {source}: write there, or run `ozone mirror import` without --interim"
        ),
        false => format!(
            "the bucket is a read-only mirror of {source}: write there, or run `ozone mirror failover`"
        ),
    };
    Err(OmError::refused(Status::ReadOnly, message))
}

/// Refuses a client's operation that has changed an entry, a version or the root of a fenced bucket. It runs after every
/// operation, so that no verb can forget it.
pub(super) fn guard(apply: &Apply<'_>) -> Result<()> {
    if apply.command.is_internal || apply.is_mirror {
        return Ok(());
    }
    let mut buckets: Vec<_> = apply
        .changed
        .iter()
        .map(|it| (it.inode.volume, it.inode.bucket))
        .collect();
    for (key, _) in apply.rows.changed_rows(tables::INODE.name()) {
        let key = tables::INODE.decode_key(key)?;
        buckets.extend(
            key.bucket
                .is_object_store()
                .then_some((key.volume, key.bucket)),
        );
    }
    buckets.dedup();
    for &(volume, bucket) in &buckets {
        check_bucket(apply, &BucketIdKey { volume, bucket })?;
    }
    if buckets.is_empty() {
        check_roots(apply)?;
    }
    Ok(())
}

fn check_roots(apply: &Apply<'_>) -> Result<()> {
    for (key, new) in apply.rows.changed_rows(tables::BUCKET.name()) {
        let new = new
            .map(|row| tables::BUCKET.decode_value(row))
            .transpose()?;
        if let Some(new) = new.filter(is_fenced)
            && let Some(old) =
                tables::BUCKET.get(apply.rows.base(), &tables::BUCKET.decode_key(key)?)?
            && old
                .inode
                .as_ref()
                .zip(new.inode.as_ref())
                .is_some_and(|(old, new)| !old.has_rights_of(new))
        {
            check(new.mirror.as_deref())?;
        }
    }
    Ok(())
}
