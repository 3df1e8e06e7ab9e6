//! Snapshots of buckets.

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{
    CancelSnapshotDiffRequest, CreateSnapshotRequest, DeleteSnapshotRequest,
    ListSnapshotDiffJobRequest, ListSnapshotRequest, RenameSnapshotRequest, SnapshotDiffJobProto,
    SnapshotDiffRequest, SnapshotDiffResponse, SnapshotInfo, SnapshotInfoRequest, Status,
    SubmitSnapshotDiffRequest,
};

use super::{Objects, Page, call};
use crate::{ClientError, Result};

/// The full name of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketName<'a> {
    /// Volume name.
    pub volume: &'a str,
    /// Bucket name.
    pub bucket: &'a str,
}

/// Options for a new snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NewSnapshot<'a> {
    /// If empty, the server generates a name.
    pub name: &'a str,
    /// Skips the recall of directory delegations, so the snapshot may miss changes that a mount has buffered.
    pub no_flush: bool,
}

/// Two snapshots of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotPair<'a> {
    /// The bucket.
    pub of: BucketName<'a>,
    /// Name of the older snapshot.
    pub from: &'a str,
    /// Name of the newer snapshot.
    pub to: &'a str,
}

/// Selects one page of a snapshot diff.
#[derive(Debug, Clone, Default)]
pub struct DiffPage {
    /// Continuation token from the previous page. Empty for the first page.
    pub token: String,
    /// Maximum number of entries, or 0 for the server's page size.
    pub size: u32,
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn missing() -> ClientError {
    ClientError::protocol("OM", "missing snapshot info")
}

impl Objects {
    /// Creates a snapshot.
    pub async fn create_snapshot(
        &self,
        of: BucketName<'_>,
        new: NewSnapshot<'_>,
    ) -> Result<SnapshotInfo> {
        self.take_snapshot(of, new, None).await
    }

    pub(super) async fn take_snapshot(
        &self,
        of: BucketName<'_>,
        new: NewSnapshot<'_>,
        hold: Option<&str>,
    ) -> Result<SnapshotInfo> {
        let request = CreateSnapshotRequest {
            volume_name: some(of.volume),
            bucket_name: some(of.bucket),
            snapshot_name: some(new.name).filter(|name| !name.is_empty()),
            no_flush: new.no_flush.then_some(true),
            hold: hold.map(str::to_owned),
            ..Default::default()
        };
        let response = call!(self, CreateSnapshotRequest, CreateSnapshotResponse, request)?;
        response.snapshot_info.ok_or_else(missing)
    }

    /// Returns the metadata of a snapshot.
    pub async fn info_snapshot(&self, of: BucketName<'_>, name: &str) -> Result<SnapshotInfo> {
        let request = SnapshotInfoRequest {
            volume_name: some(of.volume),
            bucket_name: some(of.bucket),
            snapshot_name: some(name),
        };
        let response = call!(self, SnapshotInfoRequest, SnapshotInfoResponse, request)?;
        response.snapshot_info.ok_or_else(missing)
    }

    /// Lists the snapshots of a bucket, sorted by name.
    pub async fn list_snapshots(
        &self,
        of: BucketName<'_>,
        page: &Page,
    ) -> Result<Vec<SnapshotInfo>> {
        let request = ListSnapshotRequest {
            volume_name: some(of.volume),
            bucket_name: some(of.bucket),
            prefix: some(&page.prefix),
            prev_snapshot: some(&page.start),
            max_list_result: (page.limit > 0).then_some(page.limit),
        };
        Ok(call!(self, ListSnapshotRequest, ListSnapshotResponse, request)?.snapshot_info)
    }

    /// Fails if the bucket has snapshots, which prevent its deletion. Call this before emptying the bucket.
    pub async fn check_no_snapshots(&self, of: BucketName<'_>) -> Result<()> {
        let one = Page {
            limit: 1,
            ..Page::default()
        };
        let Some(snapshot) = self.list_snapshots(of, &one).await?.pop() else {
            return Ok(());
        };
        let message = format!(
            "Bucket {} can't be deleted when it has snapshots, such as {}: delete them first",
            of.bucket,
            snapshot.name()
        );
        Err(ClientError::om(Status::ContainsSnapshot, message))
    }

    /// Removes a snapshot.
    pub async fn delete_snapshot(&self, of: BucketName<'_>, name: &str) -> Result<()> {
        let request = DeleteSnapshotRequest {
            volume_name: some(of.volume),
            bucket_name: some(of.bucket),
            snapshot_name: some(name),
            deletion_time: None,
        };
        call!(self, DeleteSnapshotRequest, DeleteSnapshotResponse, request).map(drop)
    }

    /// Renames a snapshot.
    pub async fn rename_snapshot(&self, of: BucketName<'_>, from: &str, to: &str) -> Result<()> {
        let request = RenameSnapshotRequest {
            volume_name: some(of.volume),
            bucket_name: some(of.bucket),
            snapshot_old_name: some(from),
            snapshot_new_name: some(to),
            rename_time: None,
        };
        call!(self, RenameSnapshotRequest, RenameSnapshotResponse, request).map(drop)
    }

    /// Starts a snapshot diff job and returns the server's message.
    pub async fn submit_snapshot_diff(&self, pair: SnapshotPair<'_>) -> Result<String> {
        let request = SubmitSnapshotDiffRequest {
            volume_name: some(pair.of.volume),
            bucket_name: some(pair.of.bucket),
            from_snapshot: some(pair.from),
            to_snapshot: some(pair.to),
            ..Default::default()
        };
        let response = call!(
            self,
            SubmitSnapshotDiffRequest,
            SubmitSnapshotDiffResponse,
            request
        )?;
        Ok(response.response.unwrap_or_default())
    }

    /// Returns a page of a snapshot diff, or the status of its job.
    pub async fn snapshot_diff(
        &self,
        pair: SnapshotPair<'_>,
        page: &DiffPage,
    ) -> Result<SnapshotDiffResponse> {
        let request = SnapshotDiffRequest {
            volume_name: some(pair.of.volume),
            bucket_name: some(pair.of.bucket),
            from_snapshot: some(pair.from),
            to_snapshot: some(pair.to),
            token: some(&page.token),
            page_size: (page.size > 0).then_some(page.size),
            ..Default::default()
        };
        call!(self, SnapshotDiffRequest, SnapshotDiffResponse, request)
    }

    /// Cancels a snapshot diff job and returns the server's message.
    pub async fn cancel_snapshot_diff(&self, pair: SnapshotPair<'_>) -> Result<String> {
        let request = CancelSnapshotDiffRequest {
            volume_name: some(pair.of.volume),
            bucket_name: some(pair.of.bucket),
            from_snapshot: some(pair.from),
            to_snapshot: some(pair.to),
        };
        let response = call!(
            self,
            CancelSnapshotDiffRequest,
            CancelSnapshotDiffResponse,
            request
        )?;
        Ok(response.reason.unwrap_or_default())
    }

    /// Lists the snapshot diff jobs of a bucket. An empty `status` selects running jobs.
    pub async fn list_snapshot_diffs(
        &self,
        of: BucketName<'_>,
        status: &str,
        all: bool,
    ) -> Result<Vec<SnapshotDiffJobProto>> {
        let request = ListSnapshotDiffJobRequest {
            volume_name: of.volume.to_owned(),
            bucket_name: of.bucket.to_owned(),
            job_status: some(status),
            list_all: Some(all),
        };
        let response = call!(
            self,
            ListSnapshotDiffJobRequest,
            ListSnapshotDiffJobResponse,
            request
        )?;
        Ok(response.snapshot_diff_job)
    }
}
