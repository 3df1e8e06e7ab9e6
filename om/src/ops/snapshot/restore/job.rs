//! The row of a job, from its beginning to its end. A bucket keeps the row of its last job.

use ozone_om_schema::RestoreKey;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{BucketRow, DirRef, SnapshotRow};
use ozone_proto::restore::{RestoreCursor, RestoreFrame, RestoreJob, RestorePhase, RestoreState};

use super::steps;
use crate::error::{Result, unless_refused};
use crate::ops::snapshot::delete;
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::state::snapshots::{self, holds};
use crate::state::usage::limits;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// The object ids that one command may use: those of its entries, and of the ancestors of the last one.
pub(super) const RESERVED_IDS: u64 = 8192;

/// Returns the current or last job whose target is the bucket.
pub(crate) fn find(rows: &impl Rows, bucket: BucketId) -> Result<Option<RestoreJob>> {
    tables::RESTORE.get(rows, &RestoreKey::new(bucket))
}

pub(crate) fn store(apply: &mut Apply<'_>, job: &RestoreJob) {
    let key = RestoreKey::new(job.target_root().bucket());
    apply.put(tables::RESTORE, &key, job);
}

/// Completes `options` to a job from `source` to `target`.
pub(super) fn describe(
    source: &SnapshotRow,
    target: &BucketRow,
    options: RestoreJob,
) -> RestoreJob {
    RestoreJob {
        volume: target.volume.clone(),
        bucket: target.name.clone(),
        snapshot: source.name.clone(),
        source: Some(DirRef {
            volume_id: source.volume_id,
            bucket_id: source.bucket_id,
            parent_id: source.bucket_id,
            snapshot: source.index,
        }),
        target: Some(namespace::bucket_root(target)),
        ..options
    }
}

/// Stores a new job, and holds its snapshots. A job with another bucket as its `target` copies the whole tree.
pub(crate) fn begin(
    apply: &mut Apply<'_>,
    source: &SnapshotRow,
    target: &BucketRow,
    options: RestoreJob,
) -> Result<RestoreJob> {
    let mut job = RestoreJob {
        id: apply.index,
        first_id: apply.next_ids(RESERVED_IDS)?,
        is_ordinary: apply.command.caller.ordinary,
        compares_path_alone: true,
        user: match apply.command.layout.has(Feature::Journal) {
            true => apply.command.caller.user.clone(),
            false => String::new(),
        },
        ..describe(source, target, options)
    };
    if !job.is_in_place() {
        job.cursor = Some(RestoreCursor {
            stack: vec![RestoreFrame {
                source: source.bucket_id,
                target: target.id().0,
                ..Default::default()
            }],
            ..RestoreCursor::at(RestorePhase::Compare)
        });
    }
    for mut snapshot in snapshots_of(apply, &job)? {
        holds::place_for_job(apply, &mut snapshot, job.id);
    }
    store(apply, &job);
    Ok(job)
}

fn snapshots_of(rows: &impl Rows, job: &RestoreJob) -> Result<Vec<SnapshotRow>> {
    let source = job.source_root();
    let indexes = [Some(source.snapshot), job.is_in_place().then_some(job.id)];
    let found = |index| unless_refused(snapshots::at(rows, source.bucket(), index)).transpose();
    indexes.into_iter().flatten().filter_map(found).collect()
}

/// Sets the cursor, which voids all plans that began at the old one. Frees a staged copy that the new one lacks.
pub(crate) fn set_cursor(
    apply: &mut Apply<'_>,
    job: &mut RestoreJob,
    cursor: RestoreCursor,
) -> Result<()> {
    let kept = cursor.staged.as_ref().map(|it| it.object_id);
    let old = job.cursor.replace(cursor).and_then(|it| it.staged);
    job.sequence += 1;
    match old.filter(|old| Some(old.object_id) != kept) {
        Some(old) => steps::discard_staged(apply, &job.target_root(), old.object_id),
        None => Ok(()),
    }
}

/// Makes a running job end with its next commands.
pub(crate) fn cancel(apply: &mut Apply<'_>, job: &mut RestoreJob) -> Result<()> {
    if job.is_running() && job.phase() != RestorePhase::Finish {
        job.is_cancelled = true;
        set_cursor(apply, job, RestoreCursor::at(RestorePhase::Finish))?;
        store(apply, job);
    }
    Ok(())
}

/// Stores the job with its final state, and releases its snapshots.
pub(super) fn end(apply: &mut Apply<'_>, job: &mut RestoreJob) -> Result<()> {
    job.set_state(match (job.is_cancelled, job.error.is_empty()) {
        (true, _) => RestoreState::Cancelled,
        (false, true) => RestoreState::Done,
        (false, false) => RestoreState::Failed,
    });
    for mut snapshot in snapshots_of(apply, job)? {
        holds::release_for_job(apply, &mut snapshot, job.id);
        if snapshot.index == job.id && job.undo_snapshot.is_empty() && snapshot.holds.is_empty() {
            delete::remove(apply, snapshot)?;
        }
    }
    if job.is_in_place() && job.state() != RestoreState::Done {
        // The job may have raised the mode for a quota that it has not restored.
        let mut bucket = namespace::bucket(apply, &job.volume, &job.bucket)?;
        limits::update_mode(&mut bucket, 0);
        apply.put_bucket(&bucket);
    }
    store(apply, job);
    Ok(())
}
