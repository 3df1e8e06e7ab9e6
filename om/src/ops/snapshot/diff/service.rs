//! Serves SubmitSnapshotDiff, SnapshotDiff, CancelSnapshotDiff and ListSnapshotDiffJobs.

use std::sync::Arc;

use ozone_proto::ids::BucketId;
use ozone_proto::namespace::SnapshotRow;
use ozone_proto::om::snapshot_diff_response::JobStatusProto;
use ozone_proto::om::{
    CancelSnapshotDiffRequest, CancelSnapshotDiffResponse, ListSnapshotDiffJobRequest,
    ListSnapshotDiffJobResponse, SnapshotDiffJobProto, SnapshotDiffReportProto,
    SnapshotDiffRequest, SnapshotDiffResponse, SubmitSnapshotDiffRequest,
    SubmitSnapshotDiffResponse,
};

use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{Operation, Serve};
use crate::replica::diff_jobs::{Job, JobKey, JobState, Submission};
use crate::state::snapshots::change_log::Changes;
use crate::state::snapshots::diff::compute::Comparison;
use crate::state::snapshots::diff::entry::DiffEntry;
use crate::state::snapshots::diff::store::Report;
use crate::state::{namespace, snapshots};
use crate::store::{Store, View};

/// Length of a continuation token. An offset or a page number in its place is refused.
const TOKEN_DIGITS: usize = 20;

/// The two snapshots that a request names.
struct SnapshotPair {
    from: SnapshotRow,
    to: SnapshotRow,
}

impl SnapshotPair {
    async fn find(
        ctx: &Serve<'_>,
        request: impl Operation + Send + 'static,
        names: [&str; 4],
    ) -> Result<Self> {
        let [volume, bucket, from, to] = names.map(str::to_owned);
        let find = move |rows: &View<'_>| {
            let from = snapshots::find(rows, &volume, &bucket, &from)?;
            let to = snapshots::find(rows, &volume, &bucket, &to)?;
            Ok(Self { from, to })
        };
        ctx.read_checked(request, find).await
    }

    fn job_key(&self) -> JobKey {
        (self.from.bucket_id, self.from.index, self.to.index)
    }
}

pub(crate) async fn submit(
    request: &SubmitSnapshotDiffRequest,
    ctx: &Serve<'_>,
) -> Result<SubmitSnapshotDiffResponse> {
    let leader = ctx.leader;
    let names = [
        request.volume_name(),
        request.bucket_name(),
        request.from_snapshot(),
        request.to_snapshot(),
    ];
    let pair = SnapshotPair::find(ctx, request.clone(), names).await?;
    if pair.from.index == pair.to.index {
        let response = Some("Cannot submit diff between same snapshots.".to_owned());
        return Ok(SubmitSnapshotDiffResponse { response });
    }
    let description = SnapshotDiffJobProto {
        creation_time: Some(leader.clock.wall_ms()),
        volume: request.volume_name.clone(),
        bucket: request.bucket_name.clone(),
        from_snapshot: request.from_snapshot.clone(),
        to_snapshot: request.to_snapshot.clone(),
        force_full_diff: Some(request.force_full_diff()),
        ..Default::default()
    };
    let job_key = pair.job_key();
    let response = match leader.diffs.begin(job_key, description, &*leader.rng) {
        Submission::Existing(outcome) => format!(
            "Previous snapshot diff attempt found. Status: {}.\nPlease get the report using \
             --get-report option.\n",
            outcome.status().as_str_name()
        ),
        Submission::New(id) => {
            tokio::spawn(run(leader.clone(), pair, id));
            format!(
                "Submitting a new job. Please retry after {} ms using --get-report option to get \
                 the report.\n",
                leader.snapshots.diff_wait_ms
            )
        }
    };
    Ok(SubmitSnapshotDiffResponse {
        response: Some(response),
    })
}

async fn run(leader: Arc<Leader>, pair: SnapshotPair, id: String) {
    let job_key = pair.job_key();
    let outcome = match compute(leader.clone(), pair, id.clone()).await {
        Ok(Some(report)) => JobState::Done(Arc::new(report)),
        Ok(None) => return,
        Err(error) => JobState::Failed(error.message()),
    };
    leader.diffs.end(job_key, &id, outcome);
}

/// Computes the diff. Returns `None` if the job was cancelled or evicted.
async fn compute(leader: Arc<Leader>, pair: SnapshotPair, id: String) -> Result<Option<Report>> {
    let (state, job_leader) = (leader.state.clone(), leader.clone());
    let read = move |live: &Store| {
        let (bucket, first, last) = pair.job_key();
        // Use one consistent view in which both snapshots exist: reclaiming a snapshot trims the change log.
        let live = live.view();
        let from = state
            .checkpoints
            .open(&snapshots::at(&live, BucketId(bucket), first)?)?;
        let to = state
            .checkpoints
            .open(&snapshots::at(&live, BucketId(bucket), last)?)?;
        let (volume, name) = (&pair.from.volume, &pair.from.bucket);
        let comparison = Comparison {
            changes: Changes::between(&live, BucketId(bucket), first.min(last), first.max(last)),
            backwards: first > last,
            root: namespace::bucket_root(&namespace::bucket(&from, volume, name)?),
            from: &from,
            to: &to,
        };
        let mut report = job_leader.diffs.report()?;
        let wanted = || job_leader.diffs.is_running(pair.job_key(), &id);
        let complete = comparison.compute(&mut report, wanted)?;
        Ok(complete.then_some(report))
    };
    leader.read(read).await
}

pub(crate) async fn report(
    request: &SnapshotDiffRequest,
    ctx: &Serve<'_>,
) -> Result<SnapshotDiffResponse> {
    let leader = ctx.leader;
    let names = [
        request.volume_name(),
        request.bucket_name(),
        request.from_snapshot(),
        request.to_snapshot(),
    ];
    let pair = SnapshotPair::find(ctx, request.clone(), names).await?;
    let Some(job) = leader.diffs.find(pair.job_key()) else {
        return Ok(SnapshotDiffResponse {
            job_status: Some(JobStatusProto::NotFound.into()),
            ..Default::default()
        });
    };
    let mut response = SnapshotDiffResponse {
        job_status: Some(job.outcome.status().into()),
        ..Default::default()
    };
    match job.outcome {
        JobState::Running => response.wait_time_in_ms = Some(leader.snapshots.diff_wait_ms),
        JobState::Cancelled => {}
        JobState::Failed(reason) => response.reason = Some(reason),
        JobState::Done(found) => {
            let page = Page::of(request, found.len(), leader.snapshots.diff_page)?;
            let read = move |_: &Store| found.page(page.from, page.size);
            let entries = leader.read(read).await?;
            response.snapshot_diff_report = Some(page.report(request, &entries));
        }
    }
    Ok(response)
}

/// One page of a report. Its continuation token is the number of its first entry.
struct Page {
    from: u64,
    size: usize,
    /// Token of the next page.
    next: Option<String>,
}

impl Page {
    /// Returns the requested page of a report with `entries` entries. `max_size` limits the page size.
    fn of(request: &SnapshotDiffRequest, entries: u64, max_size: usize) -> Result<Self> {
        let token = request.token();
        let from = match token.is_empty() {
            true => 0,
            false => token
                .parse()
                .ok()
                .filter(|at| token.len() == TOKEN_DIGITS && *at <= entries)
                .ok_or_else(|| {
                    refuse::invalid(format!(
                        "invalid snapshot diff token {token:?}: use the token of the previous page"
                    ))
                })?,
        };
        let size = match request.page_size() as usize {
            0 => max_size,
            requested => requested.min(max_size),
        };
        let next = from.saturating_add(size as u64);
        Ok(Self {
            from,
            size,
            next: (next < entries).then(|| format!("{next:0TOKEN_DIGITS$}")),
        })
    }

    fn report(
        self,
        request: &SnapshotDiffRequest,
        entries: &[DiffEntry],
    ) -> SnapshotDiffReportProto {
        SnapshotDiffReportProto {
            volume_name: request.volume_name.clone(),
            bucket_name: request.bucket_name.clone(),
            from_snapshot: request.from_snapshot.clone(),
            to_snapshot: request.to_snapshot.clone(),
            diff_list: entries.iter().map(DiffEntry::entry).collect(),
            token: self.next,
        }
    }
}

pub(crate) async fn cancel(
    request: &CancelSnapshotDiffRequest,
    ctx: &Serve<'_>,
) -> Result<CancelSnapshotDiffResponse> {
    let leader = ctx.leader;
    let names = [
        request.volume_name(),
        request.bucket_name(),
        request.from_snapshot(),
        request.to_snapshot(),
    ];
    let pair = SnapshotPair::find(ctx, request.clone(), names).await?;
    let known = leader.diffs.find(pair.job_key());
    let reason = match known.as_ref().map(|job| &job.outcome) {
        None => {
            "No snapshot diff job found. Job may not have been submitted or was removed during \
                 cleanup."
                .to_owned()
        }
        Some(JobState::Running) => {
            let id = known.as_ref().map_or("", |job| job.description.job_id());
            leader.diffs.end(pair.job_key(), id, JobState::Cancelled);
            "Snapshot diff job has been cancelled.".to_owned()
        }
        Some(JobState::Done(_)) => "Snapshot diff job has already completed.".to_owned(),
        Some(other) => format!(
            "Snapshot diff job is {}: there is nothing to cancel.",
            other.status().as_str_name()
        ),
    };
    Ok(CancelSnapshotDiffResponse {
        reason: Some(reason),
    })
}

pub(crate) async fn list(
    request: &ListSnapshotDiffJobRequest,
    ctx: &Serve<'_>,
) -> Result<ListSnapshotDiffJobResponse> {
    let leader = ctx.leader;
    let (volume, bucket) = (request.volume_name.clone(), request.bucket_name.clone());
    let row = ctx
        .read_checked(request.clone(), move |rows| {
            namespace::bucket(rows, &volume, &bucket)
        })
        .await?;
    let wanted = match request.job_status() {
        "" => JobStatusProto::InProgress,
        text => JobStatusProto::from_str_name(&text.to_uppercase()).ok_or_else(|| {
            OmError::refused(
                ozone_proto::om::Status::InvalidRequest,
                format!("Invalid job status: {text}"),
            )
        })?,
    };
    let is_wanted = |job: &Job| request.list_all() || job.outcome.status() == wanted;
    let jobs = leader.diffs.of_bucket(row.id().0);
    let mut snapshot_diff_job: Vec<_> = jobs
        .into_iter()
        .filter(is_wanted)
        .map(|job| SnapshotDiffJobProto {
            status: Some(job.outcome.status().into()),
            ..job.description
        })
        .collect();
    snapshot_diff_job.sort_by_key(SnapshotDiffJobProto::creation_time);
    Ok(ListSnapshotDiffJobResponse { snapshot_diff_job })
}
