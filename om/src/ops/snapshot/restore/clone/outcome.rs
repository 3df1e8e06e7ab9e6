//! The end of a clone: its bucket appears, or goes with all that was copied.

use ozone_om_schema::BucketKey;
use ozone_proto::namespace::{BucketRow, OpenHolders};
use ozone_proto::restore::{RestoreJob, RestoreState};

use super::super::job;
use crate::error::{Result, refuse};
use crate::ops::bucket::delete;
use crate::state::apply::Apply;
use crate::state::namespace::{self, bucket_layout, unlink};
use crate::state::snapshots;
use crate::store::rows::Rows;
use crate::tables;

/// The keys that one command removes.
const PAGE: usize = 1000;

/// Returns the job that fills the bucket, while that is hidden.
pub(super) fn unfinished(rows: &impl Rows, volume: &str, name: &str) -> Result<Option<RestoreJob>> {
    match tables::BUCKET.get(rows, &BucketKey::new(volume, name))? {
        Some(bucket) if bucket.hidden => job::find(rows, bucket.id()),
        _ => Ok(None),
    }
}

/// Makes the job of a hidden bucket remove it. Returns false for any other name.
pub(crate) fn cancel(apply: &mut Apply<'_>, volume: &str, name: &str) -> Result<bool> {
    let Some(mut job) = unfinished(apply, volume, name)? else {
        return Ok(false);
    };
    job::cancel(apply, &mut job)?;
    // Unlike a restore, a clone can be cancelled in its last phase.
    job.is_cancelled = true;
    job::store(apply, &job);
    Ok(true)
}

/// Ends the job, unless its failure leaves keys to remove first.
pub(crate) fn conclude(apply: &mut Apply<'_>, job: &mut RestoreJob) -> Result<()> {
    let (source, root) = (job.source_root(), job.target_root());
    let mut bucket = namespace::bucket_by_id(apply, root.volume(), root.bucket())?
        .ok_or_else(|| refuse::no_directory(root.bucket_id))?;
    if !job.is_cancelled && job.error.is_empty() {
        bucket.hidden = false;
        apply.put_bucket(&bucket);
        apply.name_changed(
            &namespace::inside_volume(bucket.volume_id),
            bucket.name.as_bytes(),
        );
        apply.inode_changed(bucket.volume_id);
        return job::end(apply, job);
    }
    if !root.is_object_store() {
        let inode = bucket.inode.clone().unwrap_or_default();
        unlink::reclaim(apply, root.volume(), root.bucket(), inode, apply.index);
    } else if !namespace::is_empty(apply, &root)? {
        job::store(apply, job);
        return remove_keys(apply, bucket);
    }
    job::end(apply, job)?;
    if job.state() == RestoreState::Failed {
        let mut snapshot = snapshots::at(apply, source.bucket(), source.snapshot)?;
        (snapshot.failed_clone, snapshot.clone_error) = (root.bucket_id, job.error.clone());
        snapshots::store(apply, &snapshot);
    }
    delete::remove(apply, &bucket)
}

/// The keys of an object store are stored under its name, so they cannot be purged after it.
fn remove_keys(apply: &mut Apply<'_>, bucket: BucketRow) -> Result<()> {
    let root = namespace::bucket_root(&bucket);
    apply.put_bucket(&BucketRow {
        versioning: None,
        ..bucket
    });
    for (name, found) in bucket_layout::of(&root).children(&*apply, &root, b"", PAGE)? {
        let holders = OpenHolders {
            object_id: found.row.object_id,
            sessions: Vec::new(),
        };
        unlink::drop_name(apply, &root, &name, found, Some(&holders))?;
    }
    Ok(())
}
