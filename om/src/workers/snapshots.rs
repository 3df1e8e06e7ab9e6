//! Reclaims the space that only deleted snapshots still reference.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::namespace::ReclaimSnapshotRequest;
use ozone_proto::om::Type;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use tokio_util::sync::CancellationToken;

use super::MAX_ROWS;
use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of deleted snapshots in one round.
const MAX_SNAPSHOTS: usize = 100;

/// Reclaims deleted snapshots.
pub struct ReclaimSnapshots {
    pub runner: Arc<Runner>,
    /// Pause between rounds.
    pub interval: Duration,
}

#[async_trait]
impl Worker for ReclaimSnapshots {
    fn name(&self) -> String {
        "reclaim-snapshots".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        for [bucket_id, index] in self.deleted().await? {
            while !gate.is_cancelled() && !self.reclaim(bucket_id, index).await? {}
        }
        Ok(Next::After(self.interval))
    }
}

impl ReclaimSnapshots {
    async fn deleted(&self) -> Result<Vec<[u64; 2]>> {
        let found = self
            .runner
            .leader
            .read(|rows| rows.scan(tables::SNAPSHOT_DELETED, &[], None, MAX_SNAPSHOTS));
        let keys = found.await?.into_iter().map(|(key, _)| key);
        Ok(keys
            .filter_map(|key| tables::parse_number_key::<2>(&key))
            .collect())
    }

    /// Proposes one bounded command. Returns false while the snapshot has more to reclaim.
    async fn reclaim(&self, bucket_id: u64, index: u64) -> Result<bool> {
        let request = ReclaimSnapshotRequest {
            bucket_id,
            index,
            limit: MAX_ROWS,
        };
        let request = internal_request(Type::ReclaimSnapshot, Body::ReclaimSnapshot(request));
        let response = self.runner.propose(request).await?;
        Ok(!matches!(response.body, Some(Reply::ReclaimSnapshot(r)) if !r.done))
    }
}
