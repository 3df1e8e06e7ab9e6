//! Reclaims the space that only deleted snapshots still reference.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_om_schema::DeletedSnapshotKey;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::ReclaimSnapshotRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use tokio_util::sync::CancellationToken;

use super::MAX_ROWS;
use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::tables;

/// Maximum number of deleted snapshots in one round.
const MAX_SNAPSHOTS: usize = 100;

/// Reclaims deleted snapshots.
pub struct ReclaimSnapshots {
    pub runner: Arc<Runner>,
    /// Pause between rounds.
    pub interval: Duration,
}

#[boxed_async]
impl Worker for ReclaimSnapshots {
    fn name(&self) -> String {
        "reclaim-snapshots".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let deleted = self.deleted().await?;
        let has_more = deleted.len() == MAX_SNAPSHOTS;
        for DeletedSnapshotKey { bucket, index } in deleted {
            while !gate.is_cancelled() && !self.reclaim(bucket, index).await? {}
        }
        Ok(if has_more {
            Next::Now
        } else {
            Next::After(self.interval)
        })
    }
}

impl ReclaimSnapshots {
    async fn deleted(&self) -> Result<Vec<DeletedSnapshotKey>> {
        let found = self
            .runner
            .leader
            .read(|rows| tables::SNAPSHOT_DELETED.scan_keys(rows, &Keys::all(), MAX_SNAPSHOTS));
        found.await
    }

    /// Proposes one bounded command. Returns false while the snapshot has more to reclaim.
    async fn reclaim(&self, bucket: BucketId, index: u64) -> Result<bool> {
        let request = ReclaimSnapshotRequest {
            bucket_id: bucket.0,
            index,
            limit: MAX_ROWS,
        };
        let request = internal_request(Body::ReclaimSnapshot(request));
        let response = self.runner.propose(request).await?;
        Ok(!matches!(response.body, Some(Reply::ReclaimSnapshot(r)) if !r.done))
    }
}
