//! The snapshots of a bucket, and their diffs.

use std::time::Duration;

use ozone_proto::LIVE_TREE;
use ozone_proto::om::SnapshotDiffReportProto;
use ozone_proto::om::snapshot_diff_response::JobStatusProto;

use super::error::Result;
use super::path::{OfsPath, SNAPSHOTS};
use super::{Ofs, snapshots_in};
use crate::ClientError;
use crate::objects::{DiffPage, NewSnapshot, SnapshotPair};

/// The first and the longest pause between two polls of a diff.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

impl Ofs {
    /// Creates a snapshot of a bucket and returns its path. If `name` is empty, the server generates one.
    pub async fn create_snapshot(&self, path: &OfsPath, name: &str) -> Result<OfsPath> {
        let objects = self.client.objects();
        let new = NewSnapshot {
            name,
            no_flush: false,
        };
        let created = objects.create_snapshot(snapshots_in(path)?, new).await?;
        Ok(path.child(SNAPSHOTS).child(created.name()))
    }

    /// Removes a snapshot of a bucket.
    pub async fn delete_snapshot(&self, path: &OfsPath, name: &str) -> Result<()> {
        let objects = self.client.objects();
        Ok(objects.delete_snapshot(snapshots_in(path)?, name).await?)
    }

    /// Renames a snapshot of a bucket.
    pub async fn rename_snapshot(&self, path: &OfsPath, from: &str, to: &str) -> Result<()> {
        let objects = self.client.objects();
        Ok(objects
            .rename_snapshot(snapshots_in(path)?, from, to)
            .await?)
    }

    /// Returns the page of a diff at `token`, which is empty for the first one. Starts the job and waits for it, also at a
    /// new leader. An empty name is the live tree.
    pub async fn snapshot_diff(
        &self,
        path: &OfsPath,
        from: &str,
        to: &str,
        token: String,
    ) -> Result<SnapshotDiffReportProto> {
        let (objects, of) = (self.client.objects(), snapshots_in(path)?);
        let [from, to] = [from, to].map(|name| if name.is_empty() { LIVE_TREE } else { name });
        let (pair, page) = (SnapshotPair { of, from, to }, DiffPage { token, size: 0 });
        let (mut must_submit, mut pause) = (page.token.is_empty(), POLL_INTERVAL.0);
        loop {
            if must_submit {
                objects.submit_snapshot_diff(pair).await?;
            }
            let reply = objects.snapshot_diff(pair, &page).await?;
            must_submit = match reply.job_status() {
                JobStatusProto::Done => return Ok(reply.snapshot_diff_report.unwrap_or_default()),
                JobStatusProto::Queued | JobStatusProto::InProgress => false,
                JobStatusProto::NotFound if from == to => return Ok(Default::default()),
                JobStatusProto::NotFound => true,
                ended => {
                    let reason = format!("its job is {}: {}", ended.as_str_name(), reply.reason());
                    return Err(ClientError::unavailable("snapshot diff", reason).into());
                }
            };
            tokio::time::sleep(pause).await;
            pause = POLL_INTERVAL.1.min(pause * 2);
        }
    }
}
