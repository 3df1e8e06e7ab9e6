//! Setup for the examples that write data.

use ozone_client::objects::NewBucket;
use ozone_client::wire::om::Status;
use ozone_client::{Objects, Result};

/// Creates a volume and a bucket, unless they exist.
pub(crate) async fn ensure_bucket(objects: &Objects, volume: &str, bucket: &str) -> Result<()> {
    let created = objects.create_volume(volume, None).await;
    ignore(Status::VolumeAlreadyExists, created)?;
    let created = objects
        .create_bucket(volume, bucket, NewBucket::default())
        .await;
    ignore(Status::BucketAlreadyExists, created)
}

fn ignore(status: Status, result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.om_status() == Some(status) => Ok(()),
        other => other,
    }
}
