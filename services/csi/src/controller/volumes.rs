//! The creation and the expansion of buckets.
//!
//! The driver changes or deletes only a bucket whose tag [`OWN_TAG`] holds that bucket's id. A copy of the tags on
//! another bucket thus means nothing.

use std::collections::HashMap;

use ozone_client::model::Redundancy;
use ozone_client::namespace::ROOT;
use ozone_client::objects::QuotaChange;
use ozone_client::wire::om::{BucketInfo, BucketLayoutProto, StorageTypeProto};
use ozone_client::wire::settings::{Tags, tags};
use ozone_client::{Client, Objects};

use super::clones::Source;
use super::size::{self, Size};
use crate::capability::{APPLY_GROUP, Access, check_keys};
use crate::error::{CsiError, Result, if_present};
use crate::ids::{VolumeId, stored_name};
use crate::wire::{CreateVolumeRequest, Volume};

const OWN_TAG: &str = "ozone.csi/volume";
/// Holds the id of the snapshot or the volume from which the bucket was cloned.
const SOURCE_TAG: &str = "ozone.csi/source";
/// The parameter of a storage class.
const REPLICATION: &str = "replication";

/// A valid request for a volume.
pub(super) struct NewVolume {
    pub(super) id: VolumeId,
    size: Size,
    /// The bucket does not follow the cluster's default, whose change would change the size of the volume.
    redundancy: Redundancy,
    source: Option<Source>,
}

impl NewVolume {
    pub(super) fn parse(volume: &str, request: &CreateVolumeRequest) -> Result<Self> {
        let id = VolumeId {
            volume: volume.to_owned(),
            bucket: stored_name(&request.name)?,
        };
        if request.volume_capabilities.is_empty() {
            return Err(CsiError::missing("volume_capabilities"));
        }
        for capability in &request.volume_capabilities {
            Access::of(Some(capability))?;
        }
        check_keys("parameter", &request.parameters, &[REPLICATION])?;
        check_keys("parameter", &request.mutable_parameters, &[])?;
        let redundancy = match request.parameters.get(REPLICATION) {
            Some(name) => name
                .parse::<Redundancy>()
                .map_err(|error| CsiError::Invalid(error.to_string()))?,
            None => Redundancy::THREE,
        };
        let source = request.volume_content_source.as_ref();
        Ok(Self {
            size: Size::of(request.capacity_range)?,
            redundancy,
            source: source.map(|it| Source::parse(it, &id)).transpose()?,
            id,
        })
    }

    /// Returns the volume once it is complete, whichever call has begun it.
    pub(super) async fn create(&self, client: &Client) -> Result<Volume> {
        let (id, objects) = (&self.id, client.objects());
        // The clone of an earlier call may appear at any moment.
        if find(objects, id).await?.is_none()
            && let Err(error) = self.add_bucket(client).await
            && find(objects, id).await?.is_none()
        {
            return Err(error);
        }
        let bucket = objects.bucket_properties(&id.volume, &id.bucket).await?;
        if !self.has_made(objects, &bucket).await? {
            return Err(CsiError::Conflict(format!(
                "the bucket {id} exists, and the driver has not created it for this request: use it as a static volume, or delete it"
            )));
        }
        let redundancy = size::redundancy(&bucket).unwrap_or(self.redundancy);
        let capacity = size::capacity(&bucket, redundancy);
        if redundancy != self.redundancy || !self.size.admits(capacity) {
            return Err(CsiError::Conflict(format!(
                "the volume {id} exists with another size or replication: choose another name"
            )));
        }
        if let Some(source) = &self.source {
            source
                .finish(objects, &bucket, redundancy, self.tags())
                .await?;
        }
        Ok(Volume {
            capacity_bytes: capacity.unwrap_or(0).cast_signed(),
            volume_id: id.to_string(),
            volume_context: HashMap::from([(APPLY_GROUP.to_owned(), true.to_string())]),
            content_source: None,
        })
    }

    /// The OM accepts a bucket with more copies than datanodes, and then refuses its writes.
    async fn check_datanodes(&self, client: &Client) -> Result<()> {
        let (name, needed) = (self.redundancy.name(), self.redundancy.nodes());
        match client.namespace().stat_fs(ROOT).await?.datanodes {
            Some(count) if (count as usize) < needed => Err(CsiError::Refused(format!(
                "{name} needs {needed} datanodes, but the cluster has {count}: add datanodes, or use a storage class with another `{REPLICATION}`"
            ))),
            _ => Ok(()),
        }
    }

    async fn add_bucket(&self, client: &Client) -> Result<()> {
        self.check_datanodes(client).await?;
        let objects = client.objects();
        let quota = self
            .size
            .wanted()
            .map(|it| size::quota(self.redundancy, it));
        if let Some(source) = &self.source {
            return source.copy(objects, &self.id, self.redundancy, quota).await;
        }
        let bucket = BucketInfo {
            volume_name: self.id.volume.clone(),
            bucket_name: self.id.bucket.clone(),
            storage_type: StorageTypeProto::Disk.into(),
            bucket_layout: Some(BucketLayoutProto::FileSystemOptimized.into()),
            owner: Some(objects.user().to_owned()),
            quota_in_bytes: quota,
            default_replication_config: Some(self.redundancy.into()),
            settings: vec![self.tags().into()],
            ..BucketInfo::default()
        };
        Ok(objects.create_bucket_with(bucket).await?)
    }

    fn tags(&self) -> Tags {
        let own = Some((OWN_TAG, self.id.to_string()));
        let source = self.source.as_ref().map(|it| (SOURCE_TAG, it.to_string()));
        let entries = [own, source].into_iter().flatten();
        let entries = entries.map(|(key, value)| tags::Entry {
            key: key.to_owned(),
            value,
        });
        Tags {
            entries: entries.collect(),
        }
    }

    /// Tags alone prove nothing here. Any user of S3 could create a bucket with them before the driver does, and would
    /// own the data of the claim.
    async fn has_made(&self, objects: &Objects, bucket: &BucketInfo) -> Result<bool> {
        if bucket.source_bucket.is_some() {
            return Ok(false);
        }
        let (found, wanted) = (tags_of(objects, &self.id).await?, self.tags());
        let is_tagged = tag(&found, OWN_TAG) == tag(&wanted, OWN_TAG)
            && tag(&found, SOURCE_TAG) == tag(&wanted, SOURCE_TAG);
        if is_tagged && bucket.owner() == objects.user() {
            return Ok(true);
        }
        match &self.source {
            Some(source) => source.has_filled(objects, &self.id).await,
            None => Ok(false),
        }
    }
}

/// Does not find an unfinished clone.
pub(super) async fn find(objects: &Objects, id: &VolumeId) -> Result<Option<BucketInfo>> {
    if_present(objects.bucket_properties(&id.volume, &id.bucket).await)
}

async fn tags_of(objects: &Objects, id: &VolumeId) -> Result<Tags> {
    let found = objects.bucket_setting::<Tags>(&id.volume, &id.bucket);
    Ok(if_present(found.await)?.flatten().unwrap_or_default())
}

fn tag<'a>(tags: &'a Tags, key: &str) -> Option<&'a str> {
    let found = tags.entries.iter().find(|it| it.key == key);
    found.map(|it| it.value.as_str())
}

/// Refuses a bucket that the driver has not created. `command` is the verb of `ozone sh bucket` for the same change.
pub(super) async fn check_own(objects: &Objects, id: &VolumeId, command: &str) -> Result<()> {
    let tags = tags_of(objects, id).await?;
    if tag(&tags, OWN_TAG) == Some(id.to_string().as_str()) {
        return Ok(());
    }
    Err(CsiError::Refused(format!(
        "the bucket {id} lacks the driver's tag {OWN_TAG}={id}, so the driver leaves it alone: use `ozone sh bucket {command}`"
    )))
}

/// Raises the quota to hold at least `wanted` bytes, and returns the size of the volume.
pub(super) async fn expand(objects: &Objects, id: &VolumeId, wanted: u64) -> Result<u64> {
    let bucket = objects.bucket_properties(&id.volume, &id.bucket).await?;
    check_own(objects, id, "setquota").await?;
    let redundancy = size::redundancy(&bucket).unwrap_or(Redundancy::THREE);
    let capacity = size::capacity(&bucket, redundancy).unwrap_or(wanted);
    if capacity < wanted {
        let change = QuotaChange {
            space: Some(size::quota(redundancy, wanted)),
            names: None,
        };
        objects.set_quota(id.key(""), change).await?;
    }
    Ok(capacity.max(wanted))
}
