//! Holds, which keep a snapshot from deletion and renaming. They need the bucket's owner or an administrator.

use ozone_proto::namespace::{HoldSnapshotRequest, ReleaseSnapshotRequest};
use ozone_proto::om::SnapshotInfo;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use super::{BucketName, NewSnapshot, Objects, call};
use crate::{ClientError, Result};

impl Objects {
    /// Creates a snapshot that has the undated hold `hold` from the start.
    pub async fn create_held_snapshot(
        &self,
        of: BucketName<'_>,
        new: NewSnapshot<'_>,
        hold: &str,
    ) -> Result<SnapshotInfo> {
        self.take_snapshot(of, new, Some(hold)).await
    }

    /// Adds a hold, or extends it. Before `until_ms` (since the epoch), no caller can release or shorten it.
    pub async fn hold_snapshot(
        &self,
        of: BucketName<'_>,
        snapshot: &str,
        hold: &str,
        until_ms: Option<u64>,
    ) -> Result<()> {
        let request = HoldSnapshotRequest {
            until_ms,
            ..undated(of, snapshot, hold)
        };
        call!(self, HoldSnapshot, HoldSnapshot, request).map(drop)
    }

    /// Records in the undated hold of a mirror how many files of the snapshot it has skipped.
    pub async fn note_skipped_files(
        &self,
        of: BucketName<'_>,
        snapshot: &str,
        hold: &str,
        skipped: u64,
    ) -> Result<()> {
        let request = HoldSnapshotRequest {
            skipped,
            ..undated(of, snapshot, hold)
        };
        call!(self, HoldSnapshot, HoldSnapshot, request).map(drop)
    }

    /// Removes a hold. Returns whether it existed.
    pub async fn release_snapshot(
        &self,
        of: BucketName<'_>,
        snapshot: &str,
        hold: &str,
    ) -> Result<bool> {
        let request = release(of, snapshot, hold);
        Ok(call!(self, ReleaseSnapshot, ReleaseSnapshot, request)?.existed)
    }

    /// Removes a hold, and with it the snapshot unless that has another hold.
    pub async fn discard_snapshot(
        &self,
        of: BucketName<'_>,
        snapshot: &str,
        hold: &str,
    ) -> Result<()> {
        let request = ReleaseSnapshotRequest {
            discards: true,
            ..release(of, snapshot, hold)
        };
        call!(self, ReleaseSnapshot, ReleaseSnapshot, request).map(drop)
    }
}

fn undated(of: BucketName<'_>, snapshot: &str, hold: &str) -> HoldSnapshotRequest {
    HoldSnapshotRequest {
        volume: of.volume.to_owned(),
        bucket: of.bucket.to_owned(),
        snapshot: snapshot.to_owned(),
        hold: hold.to_owned(),
        ..Default::default()
    }
}

fn release(of: BucketName<'_>, snapshot: &str, hold: &str) -> ReleaseSnapshotRequest {
    ReleaseSnapshotRequest {
        volume: of.volume.to_owned(),
        bucket: of.bucket.to_owned(),
        snapshot: snapshot.to_owned(),
        hold: hold.to_owned(),
        discards: false,
    }
}
