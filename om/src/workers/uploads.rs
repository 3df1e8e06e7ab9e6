//! Cleanup of multipart uploads that were never completed. Their parts would otherwise occupy space forever.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::EncodeKey;
use ozone_macros::boxed_async;
use ozone_om_schema::UploadKey;
use ozone_proto::namespace::{MultipartRow, PurgeRequest};
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use super::expired_rows::ExpiredRows;
use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::state::{lifecycle, namespace};
use crate::store::rows::Rows;
use crate::tables;

/// Aborts abandoned uploads, except those for which a lifecycle rule has promised a date.
pub struct UploadCleanup {
    pub runner: Arc<Runner>,
    /// Interval between scans.
    pub interval: Duration,
    /// Age at which an upload counts as abandoned.
    pub age: Duration,
}

#[boxed_async]
impl Worker for UploadCleanup {
    fn name(&self) -> String {
        "multipart-uploads".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        let created = |row: &MultipartRow| row.created_ms;
        let mut old = ExpiredRows::new(leader, tables::MULTIPART_INFO, self.age, created);
        while let Some(uploads) = old.next(gate).await? {
            for upload in uploads {
                let key = upload.clone();
                if leader
                    .read(move |store| has_abort_rule(&store.view(), &key))
                    .await?
                {
                    continue;
                }
                tracing::info!("aborting an abandoned multipart upload");
                // An upload can have thousands of parts, so each upload gets its own command.
                let request = PurgeRequest {
                    uploads: vec![upload.encode().into()],
                    ..Default::default()
                };
                let request = internal_request(Body::Purge(request));
                self.runner.propose(request).await?;
            }
        }
        Ok(Next::After(self.interval))
    }
}

fn has_abort_rule(rows: &impl Rows, key: &UploadKey) -> Result<bool> {
    let Some(upload) = tables::MULTIPART_INFO.get(rows, key)? else {
        return Ok(false);
    };
    match namespace::bucket(rows, &upload.volume, &upload.bucket) {
        Err(error) if error.is_refusal() => Ok(false),
        bucket => Ok(lifecycle::upload_expiry(rows, &bucket?, &upload)?.is_some()),
    }
}
