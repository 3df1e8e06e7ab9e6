//! Restores of a file, a tree or a bucket from a snapshot, and clones. The OM runs them as jobs, one at a time in each bucket.

use std::time::Duration;

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::restore::{
    CancelRestoreRequest, CloneBucketRequest, GetCloneRequest, GetRestoreRequest,
    PreviewRestoreRequest, PreviewRestoreResponse, RestoreJob, RestoreResponse,
    RestoreSnapshotRequest,
};

use super::{BucketName, Objects, call};
use crate::{ClientError, Result};

/// The first and the longest pause between two polls of a job.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(4), Duration::from_millis(250));

fn job_of(response: RestoreResponse) -> Result<RestoreJob> {
    response
        .job
        .ok_or_else(|| ClientError::protocol("OM", "missing restore job"))
}

async fn until_ended<F: Future<Output = Result<RestoreJob>>>(
    mut job: RestoreJob,
    mut progress: impl FnMut(&RestoreJob),
    poll: impl Fn(RestoreJob) -> F,
) -> Result<RestoreJob> {
    let mut pause = POLL_INTERVAL.0;
    while job.is_running() {
        progress(&job);
        tokio::time::sleep(pause).await;
        pause = POLL_INTERVAL.1.min(pause + pause / 8);
        job = poll(job).await?;
    }
    Ok(job)
}

impl Objects {
    /// Begins a restore, or returns the same one if it is running.
    pub async fn start_restore(&self, request: RestoreSnapshotRequest) -> Result<RestoreJob> {
        job_of(call!(self, RestoreSnapshot, RestoreSnapshot, request)?)
    }

    /// Returns the current or last job of a bucket.
    pub async fn restore_status(&self, volume: &str, bucket: &str) -> Result<Option<RestoreJob>> {
        let request = GetRestoreRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
        };
        Ok(call!(self, GetRestore, GetRestore, request)?.job)
    }

    /// Returns the job once it has ended, in any state. Calls `progress` meanwhile.
    pub async fn await_restore(
        &self,
        job: RestoreJob,
        progress: impl FnMut(&RestoreJob),
    ) -> Result<RestoreJob> {
        let poll = |job: RestoreJob| async move {
            let found = self.restore_status(&job.volume, &job.bucket).await?;
            found.filter(|found| found.id == job.id).ok_or_else(|| {
                ClientError::unavailable(
                    "the result of the restore",
                    "a later restore has replaced it".to_owned(),
                )
            })
        };
        until_ended(job, progress, poll).await
    }

    /// Begins a clone, or returns the same one if it is running. Deleting its bucket cancels it.
    pub async fn start_clone(&self, request: CloneBucketRequest) -> Result<RestoreJob> {
        job_of(call!(self, CloneBucket, CloneBucket, request)?)
    }

    /// Like [`await_restore`](Self::await_restore), for a clone of `source`. Its bucket exists only if the job is done.
    pub async fn await_clone(
        &self,
        source: BucketName<'_>,
        job: RestoreJob,
        progress: impl FnMut(&RestoreJob),
    ) -> Result<RestoreJob> {
        let poll = |job: RestoreJob| async move {
            let request = GetCloneRequest {
                volume: source.volume.to_owned(),
                bucket: source.bucket.to_owned(),
                snapshot: job.source_root().snapshot,
                target: job.target_root().bucket_id,
            };
            job_of(call!(self, GetClone, GetClone, request)?)
        };
        until_ended(job, progress, poll).await
    }

    /// Makes the running job end soon. The entries that it has restored stay.
    pub async fn cancel_restore(&self, volume: &str, bucket: &str) -> Result<RestoreJob> {
        let request = CancelRestoreRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
        };
        job_of(call!(self, CancelRestore, CancelRestore, request)?)
    }

    /// Returns one page of the changes that a restore would make.
    pub async fn preview_restore(
        &self,
        request: PreviewRestoreRequest,
    ) -> Result<PreviewRestoreResponse> {
        call!(self, PreviewRestore, PreviewRestore, request)
    }
}
