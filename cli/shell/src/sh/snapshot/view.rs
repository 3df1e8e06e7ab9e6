//! Output formats of snapshots and snapshot diffs.

use ozone_client::proto::{FreedSpace, SnapshotHold};
use ozone_client::wire::hdds::Uuid;
use ozone_client::wire::om::diff_report_entry_proto::DiffTypeProto;
use ozone_client::wire::om::{
    DiffReportEntryProto, SnapshotDiffJobProto, SnapshotDiffReportProto, SnapshotDiffResponse,
    SnapshotInfo,
};
use serde::Serialize;

use crate::output::json::Instant;

/// A snapshot. Times are in milliseconds since the epoch, and sizes are in bytes.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SnapshotView {
    volume_name: String,
    bucket_name: String,
    name: String,
    creation_time: u64,
    snapshot_status: &'static str,
    snapshot_id: String,
    snapshot_path: String,
    checkpoint_dir: String,
    referenced_size: u64,
    referenced_replicated_size: u64,
    exclusive_size: u64,
    exclusive_replicated_size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    exclusive_is_lower_bound: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scheduled: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    holds: Vec<HoldView>,
}

#[derive(Debug, Serialize)]
struct HoldView {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<Instant>,
}

impl From<SnapshotHold> for HoldView {
    fn from(hold: SnapshotHold) -> Self {
        Self {
            name: hold.name,
            until: hold.until.map(|until| Instant(until.wall_ms)),
        }
    }
}

impl SnapshotView {
    /// `freed` is the space that the deletion would free, if that was measured.
    pub(super) fn new(info: SnapshotInfo, freed: Option<FreedSpace>) -> Self {
        Self {
            creation_time: info.creation_time(),
            snapshot_status: info.snapshot_status().as_str_name(),
            snapshot_id: info.snapshot_id.map(id).unwrap_or_default(),
            referenced_size: info.referenced_size(),
            referenced_replicated_size: info.referenced_replicated_size(),
            exclusive_size: freed.map_or(info.exclusive_size(), |it| it.bytes),
            exclusive_replicated_size: freed
                .map_or(info.exclusive_replicated_size(), |it| it.replicated_bytes),
            exclusive_is_lower_bound: freed.is_none().then_some(true),
            volume_name: info.volume_name.unwrap_or_default(),
            bucket_name: info.bucket_name.unwrap_or_default(),
            name: info.name.unwrap_or_default(),
            snapshot_path: info.snapshot_path.unwrap_or_default(),
            checkpoint_dir: info.checkpoint_dir.unwrap_or_default(),
            scheduled: info.scheduled,
            holds: info.holds.into_iter().map(HoldView::from).collect(),
        }
    }
}

fn id(id: Uuid) -> String {
    let (high, low) = (
        id.most_sig_bits.cast_unsigned(),
        id.least_sig_bits.cast_unsigned(),
    );
    uuid::Uuid::from_u64_pair(high, low).to_string()
}

fn symbol(kind: DiffTypeProto) -> &'static str {
    match kind {
        DiffTypeProto::Create => "+",
        DiffTypeProto::Delete => "-",
        DiffTypeProto::Modify => "M",
        DiffTypeProto::Rename => "R",
    }
}

/// Formats one entry of a snapshot diff as text.
pub(super) fn line(entry: &DiffReportEntryProto) -> String {
    let (symbol, source) = (symbol(entry.diff_type()), entry.source_path());
    match &entry.target_path {
        Some(target) => format!("{symbol}\t{source} -> {target}"),
        None => format!("{symbol}\t{source}"),
    }
}

/// The status of a snapshot diff job and a page of its report.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DiffView {
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_diff_report: Option<ReportView>,
    job_status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    wait_time_in_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ReportView {
    volume_name: String,
    bucket_name: String,
    from_snapshot: String,
    to_snapshot: String,
    diff_list: Vec<EntryView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct EntryView {
    diff_type: &'static str,
    source_path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_path: Option<String>,
}

impl From<SnapshotDiffResponse> for DiffView {
    fn from(response: SnapshotDiffResponse) -> Self {
        Self {
            job_status: response.job_status().as_str_name(),
            wait_time_in_ms: response.wait_time_in_ms,
            snapshot_diff_report: response.snapshot_diff_report.map(ReportView::from),
            reason: response.reason,
        }
    }
}

impl From<SnapshotDiffReportProto> for ReportView {
    fn from(report: SnapshotDiffReportProto) -> Self {
        let entry = |entry: DiffReportEntryProto| EntryView {
            diff_type: symbol(entry.diff_type()),
            source_path: entry.source_path.unwrap_or_default(),
            target_path: entry.target_path,
        };
        Self {
            diff_list: report.diff_list.into_iter().map(entry).collect(),
            volume_name: report.volume_name.unwrap_or_default(),
            bucket_name: report.bucket_name.unwrap_or_default(),
            from_snapshot: report.from_snapshot.unwrap_or_default(),
            to_snapshot: report.to_snapshot.unwrap_or_default(),
            next_token: report.token,
        }
    }
}

/// A snapshot diff job.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct JobView {
    volume_name: String,
    bucket_name: String,
    from_snapshot: String,
    to_snapshot: String,
    job_status: &'static str,
    #[serde(flatten)]
    details: Option<JobDetails>,
}

/// The fields that Apache Ozone does not print.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct JobDetails {
    job_id: String,
    creation_time: u64,
    total_diff_entries: u64,
}

impl JobView {
    pub(super) fn new(job: SnapshotDiffJobProto, verbose: bool) -> Self {
        Self {
            job_status: job.status().as_str_name(),
            details: verbose.then(|| JobDetails {
                job_id: job.job_id().to_owned(),
                creation_time: job.creation_time(),
                total_diff_entries: job.total_diff_entries(),
            }),
            volume_name: job.volume.unwrap_or_default(),
            bucket_name: job.bucket.unwrap_or_default(),
            from_snapshot: job.from_snapshot.unwrap_or_default(),
            to_snapshot: job.to_snapshot.unwrap_or_default(),
        }
    }
}
