//! The snapshots of volumes. Each has the hold [`HOLD`] from its start. That marks it as the driver's, and keeps root on
//! other mounts from removing it by `rmdir`.

use ozone_client::Objects;
use ozone_client::objects::{BucketName, NewSnapshot, Page};
use ozone_client::wire::om::SnapshotInfo;

use super::size;
use crate::error::{CsiError, Result, if_present};
use crate::ids::SnapshotId;
use crate::wire::{Snapshot, Timestamp};

const HOLD: &str = "csi";

pub(super) async fn create(objects: &Objects, id: &SnapshotId) -> Result<Snapshot> {
    let SnapshotId { of, name } = id;
    let bucket = objects.bucket_properties(&of.volume, &of.bucket).await?;
    let snapshot = match find(objects, id).await? {
        Some(found) if is_own(&found) => found,
        Some(_) => {
            return Err(CsiError::Conflict(format!(
                "the snapshot {id} exists, and the driver has not taken it: choose another name"
            )));
        }
        None => {
            check_unused(objects, id).await?;
            let new = NewSnapshot {
                name,
                no_flush: false,
            };
            objects.create_held_snapshot(of.name(), new, HOLD).await?
        }
    };
    let space = snapshot.referenced_replicated_size();
    let size = size::redundancy(&bucket).map_or(0, |it| it.usable_bytes(space));
    let millis = snapshot.creation_time();
    Ok(Snapshot {
        size_bytes: size.cast_signed(),
        snapshot_id: id.to_string(),
        source_volume_id: of.to_string(),
        creation_time: Some(Timestamp {
            seconds: (millis / 1000).cast_signed(),
            nanos: (millis % 1000 * 1_000_000) as i32,
        }),
        ready_to_use: true,
    })
}

pub(super) async fn delete(objects: &Objects, id: &SnapshotId) -> Result<()> {
    let SnapshotId { of, name } = id;
    let Some(snapshot) = find(objects, id).await? else {
        return Ok(());
    };
    if !is_own(&snapshot) {
        return Err(CsiError::Refused(format!(
            "the snapshot {id} lacks the driver's hold {HOLD}, so the driver leaves it alone: use `ozone sh snapshot delete`"
        )));
    }
    // Without its hold, the snapshot would stay for good, and keep its volume from deletion.
    if let Some(other) = snapshot.holds.iter().find(|it| it.name != HOLD) {
        return Err(CsiError::Refused(format!(
            "the snapshot {id} has the hold {}: wait for its clone, or release it",
            other.name
        )));
    }
    if_present(objects.discard_snapshot(of.name(), name, HOLD).await)?;
    Ok(())
}

async fn find(objects: &Objects, id: &SnapshotId) -> Result<Option<SnapshotInfo>> {
    if_present(objects.info_snapshot(id.of.name(), &id.name).await)
}

fn is_own(snapshot: &SnapshotInfo) -> bool {
    snapshot.holds.iter().any(|hold| hold.name == HOLD)
}

/// CSI gives a name to only one snapshot, and the OM to one in each bucket. This costs a read for each neighbouring bucket.
async fn check_unused(objects: &Objects, id: &SnapshotId) -> Result<()> {
    let volume = id.of.volume.as_str();
    let named = Page {
        prefix: id.name.clone(),
        start: String::new(),
        limit: 1,
    };
    let mut page = Page::default();
    loop {
        let buckets = objects.list_bucket_properties(volume, &page).await?;
        if buckets.is_empty() {
            return Ok(());
        }
        for info in buckets {
            page.start = info.bucket_name;
            if info.source_bucket.is_some() {
                continue;
            }
            let bucket = page.start.as_str();
            let found = objects.list_snapshots(BucketName { volume, bucket }, &named);
            let first = if_present(found.await)?.unwrap_or_default().pop();
            if first.is_some_and(|it| it.name() == id.name && is_own(&it)) {
                return Err(CsiError::Conflict(format!(
                    "the volume {volume}/{bucket} has a snapshot {}: choose another name",
                    id.name
                )));
            }
        }
    }
}
