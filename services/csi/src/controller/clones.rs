//! Volumes that begin with the content of a snapshot or of another volume.
//!
//! The OM fills the bucket, and hides it until it is complete (docs/design/snapshots.md). It has no tags then. Suppose that the
//! controller dies at that point. Its successor gets the same request, and finds a bucket without the driver's tag. The
//! OM's record of that bucket's last job names the requested snapshot, so the successor adds the tags.

use std::fmt;

use ozone_client::Objects;
use ozone_client::model::Redundancy;
use ozone_client::objects::NewSnapshot;
use ozone_client::wire::om::{BucketArgs, BucketInfo, BucketLayoutProto};
use ozone_client::wire::restore::{CloneBucketRequest, RestoreState};
use ozone_client::wire::settings::Tags;

use super::size;
use crate::error::{CsiError, Result, if_present};
use crate::ids::{SnapshotId, VolumeId, digest};
use crate::wire::ContentSource;

/// Begins the name of a snapshot that exists only while a volume is cloned.
pub(super) const TEMPORARY_PREFIX: &str = "csi-clone-";

/// The origin of a new volume.
pub(super) struct Source {
    snapshot: SnapshotId,
    /// Whether the request names a volume, so that the driver takes the snapshot itself.
    is_temporary: bool,
}

impl Source {
    pub(super) fn parse(source: &ContentSource, target: &VolumeId) -> Result<Self> {
        let snapshot = match (&source.snapshot, &source.volume) {
            (Some(snapshot), None) => SnapshotId::parse(&snapshot.snapshot_id)?,
            (None, Some(volume)) => SnapshotId {
                of: VolumeId::parse(&volume.volume_id)?,
                name: format!(
                    "{TEMPORARY_PREFIX}{}",
                    digest(target.to_string().as_bytes())
                ),
            },
            _ => return Err(CsiError::missing("volume_content_source")),
        };
        Ok(Self {
            snapshot,
            is_temporary: source.volume.is_some(),
        })
    }

    /// Begins the clone or joins the running one, and waits for its end.
    pub(super) async fn copy(
        &self,
        objects: &Objects,
        target: &VolumeId,
        redundancy: Redundancy,
        quota: Option<i64>,
    ) -> Result<()> {
        let SnapshotId { of, name } = &self.snapshot;
        let (volume, bucket) = objects.resolve_bucket(&of.volume, &of.bucket).await?;
        check_compatible(
            &objects.bucket_properties(&volume, &bucket).await?,
            redundancy,
        )?;
        if self.is_temporary && if_present(objects.info_snapshot(of.name(), name).await)?.is_none()
        {
            let new = NewSnapshot {
                name,
                no_flush: false,
            };
            objects.create_snapshot(of.name(), new).await?;
        }
        let request = CloneBucketRequest {
            volume,
            bucket,
            snapshot: name.clone(),
            target_volume: target.volume.clone(),
            target_bucket: target.bucket.clone(),
            quota_bytes: quota,
            quota_namespace: None,
        };
        let outcome = self.run(objects, request).await;
        if outcome.is_err() {
            // The OM refuses this while the clone runs. DeleteVolume removes a snapshot that stays.
            let _ = self.remove_temporary(objects).await;
        }
        outcome
    }

    async fn run(&self, objects: &Objects, request: CloneBucketRequest) -> Result<()> {
        let job = objects.start_clone(request).await?;
        let job = objects
            .await_clone(self.snapshot.of.name(), job, |_| ())
            .await?;
        match job.state() {
            RestoreState::Done => Ok(()),
            _ => Err(CsiError::Refused(format!(
                "cannot clone {self}: {}",
                job.error
            ))),
        }
    }

    /// Whether the bucket `target` is a complete clone of this source.
    pub(super) async fn has_filled(&self, objects: &Objects, target: &VolumeId) -> Result<bool> {
        let SnapshotId { of, name } = &self.snapshot;
        let source = objects.bucket_dir(&of.volume, &of.bucket).await?;
        let job = objects
            .restore_status(&target.volume, &target.bucket)
            .await?;
        Ok(job.is_some_and(|job| {
            job.state() == RestoreState::Done
                && !job.is_in_place()
                && job.source_root().bucket_id == source.bucket_id
                && job.snapshot == *name
        }))
    }

    /// Makes the complete `clone` a volume of the driver.
    pub(super) async fn finish(
        &self,
        objects: &Objects,
        clone: &BucketInfo,
        redundancy: Redundancy,
        tags: Tags,
    ) -> Result<()> {
        let (volume, bucket) = (&clone.volume_name, &clone.bucket_name);
        if size::redundancy(clone).is_none() {
            let args = BucketArgs {
                volume_name: volume.clone(),
                bucket_name: bucket.clone(),
                default_replication_config: Some(redundancy.into()),
                ..BucketArgs::default()
            };
            objects.set_bucket_property(args).await?;
        }
        objects.set_bucket_setting(volume, bucket, tags).await?;
        self.remove_temporary(objects).await
    }

    async fn remove_temporary(&self, objects: &Objects) -> Result<()> {
        let SnapshotId { of, name } = &self.snapshot;
        if self.is_temporary {
            if_present(objects.delete_snapshot(of.name(), name).await)?;
        }
        Ok(())
    }
}

/// The id that the request has named.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_temporary {
            write!(f, "{}", self.snapshot.of)
        } else {
            write!(f, "{}", self.snapshot)
        }
    }
}

/// A clone shares the blocks of its source, and so has its layout and its redundancy.
fn check_compatible(source: &BucketInfo, redundancy: Redundancy) -> Result<()> {
    let name = &source.bucket_name;
    if source.bucket_layout() == BucketLayoutProto::ObjectStore {
        return Err(CsiError::Invalid(format!(
            "{name} is an object store, and a dynamic volume is a filesystem bucket: run `ozone sh bucket clone`, and use the clone as a static volume"
        )));
    }
    match size::redundancy(source) {
        Some(own) if own != redundancy => Err(CsiError::Invalid(format!(
            "{name} has the replication {}: use a storage class with the same",
            own.name()
        ))),
        _ => Ok(()),
    }
}
