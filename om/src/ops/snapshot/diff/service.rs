//! Serves SubmitSnapshotDiff, SnapshotDiff, CancelSnapshotDiff and ListSnapshotDiffJobs.

use std::sync::Arc;

use ozone_proto::LIVE_TREE;
use ozone_proto::namespace::DirRef;
use ozone_proto::om::snapshot_diff_response::JobStatusProto;
use ozone_proto::om::{
    CancelSnapshotDiffRequest, CancelSnapshotDiffResponse, ListSnapshotDiffJobRequest,
    ListSnapshotDiffJobResponse, SnapshotDiffJobProto, SnapshotDiffRequest, SnapshotDiffResponse,
    SubmitSnapshotDiffRequest, SubmitSnapshotDiffResponse,
};

use super::page;
use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops::operation::{Operation, Serve};
use crate::replica::diff_jobs::{Job, JobKey, JobState, Submission};
use crate::state::snapshots::changes::Comparison;
use crate::state::snapshots::diff::compute::compute;
use crate::state::snapshots::diff::store::Report;
use crate::state::{namespace, snapshots};
use crate::store::rows::Rows;
use crate::store::{Store, View};

/// Resolves the volume, the bucket and the two trees that a request names.
async fn find_trees(
    ctx: &Serve<'_>,
    request: impl Operation + Send + 'static,
    names: [&str; 4],
) -> Result<(JobKey, DirRef)> {
    let [volume, bucket, from, to] = names.map(str::to_owned);
    let tenure = ctx.leader.tenure_id;
    let find = move |rows: &View<'_>| {
        let index = |name: &str| match name {
            LIVE_TREE => Ok(None),
            _ => snapshots::find(rows, &volume, &bucket, name).map(|row| Some(row.index)),
        };
        let (from, to) = (index(&from)?, index(&to)?);
        let root = namespace::root_of(rows, &volume, &bucket)?;
        let key = JobKey {
            bucket: root.bucket_id,
            from,
            to,
            tenure: from.and(to).is_none().then_some(tenure),
        };
        Ok((key, root))
    };
    ctx.read_checked(request, find).await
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
    let (key, root) = find_trees(ctx, request.clone(), names).await?;
    if key.from == key.to {
        let response = Some("Cannot submit diff between same snapshots.".to_owned());
        return Ok(SubmitSnapshotDiffResponse { response });
    }
    let response = match start(leader, (key, root), names, request.force_full_diff()) {
        Some(outcome) => format!(
            "Previous snapshot diff attempt found. Status: {}.\nPlease get the report using \
             --get-report option.\n",
            outcome.status().as_str_name()
        ),
        None => format!(
            "Submitting a new job. Please retry after {} ms using --get-report option to get \
             the report.\n",
            leader.snapshots.diff_wait_ms
        ),
    };
    Ok(SubmitSnapshotDiffResponse {
        response: Some(response),
    })
}

/// Starts a job, or returns the state of one with the same report.
fn start(
    leader: &Arc<Leader>,
    (key, root): (JobKey, DirRef),
    names: [&str; 4],
    force_full_diff: bool,
) -> Option<JobState> {
    let [volume, bucket, from_snapshot, to_snapshot] = names.map(|name| Some(name.to_owned()));
    let description = SnapshotDiffJobProto {
        creation_time: Some(leader.clock.wall_ms()),
        volume,
        bucket,
        from_snapshot,
        to_snapshot,
        force_full_diff: Some(force_full_diff),
        ..Default::default()
    };
    match leader.diffs.begin(key, description, &*leader.rng) {
        Submission::Existing(outcome) => Some(outcome),
        Submission::New(id) => {
            tokio::spawn(run(leader.clone(), key, root, id));
            None
        }
    }
}

async fn run(leader: Arc<Leader>, key: JobKey, root: DirRef, id: String) {
    let (job_leader, job_id) = (leader.clone(), id.clone());
    let read = move |store: &Store| compare(&job_leader, &store.view(), (key, root), &job_id);
    let outcome = match leader.read(read).await {
        Ok(Some(report)) => JobState::Done(Arc::new(report)),
        Ok(None) => return,
        Err(error) => JobState::Failed(error.message()),
    };
    leader.diffs.end(key, &id, outcome);
}

/// Computes the diff. Returns `None` if the job was cancelled, replaced or evicted.
fn compare(
    leader: &Leader,
    live: &dyn Rows,
    (key, root): (JobKey, DirRef),
    id: &str,
) -> Result<Option<Report>> {
    let checkpoints = &leader.state.checkpoints;
    let open = |index| checkpoints.open(&snapshots::at(&live, root.bucket(), index)?, live);
    let (from, to) = (
        key.from.map(open).transpose()?,
        key.to.map(open).transpose()?,
    );
    let comparison = Comparison {
        log: live,
        from: Some(from.as_ref().map_or(live, |it| it as &dyn Rows)),
        to: to.as_ref().map_or(live, |it| it as &dyn Rows),
        root,
        lists_removed_trees: false,
    };
    let mut report = leader.diffs.report()?;
    let complete = compute(&comparison, &mut report, || {
        leader.diffs.is_running(key, id)
    })?;
    Ok(complete.then_some(report))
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
    let (key, root) = find_trees(ctx, request.clone(), names).await?;
    // An earlier leader may have accepted the job, and a token proves that it has existed.
    let may_be_lost =
        key.from.max(key.to) <= Some(leader.inherited_snapshot) || !request.token().is_empty();
    if may_be_lost && key.from != key.to && leader.diffs.find(key).is_none() {
        start(leader, (key, root), names, request.force_full_diff());
    }
    let Some(job) = leader.diffs.find(key) else {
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
            let (request, max_size) = (request.clone(), leader.snapshots.diff_page);
            let read = move |_: &Store| page::read(&found, &request, max_size, key.is_live());
            response.snapshot_diff_report = Some(leader.read(read).await?);
        }
    }
    Ok(response)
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
    let (key, _) = find_trees(ctx, request.clone(), names).await?;
    let known = leader.diffs.find(key);
    let reason = match known.as_ref().map(|job| &job.outcome) {
        None => {
            "No snapshot diff job found. Job may not have been submitted or was removed during \
                 cleanup."
                .to_owned()
        }
        Some(JobState::Running) => {
            let id = known.as_ref().map_or("", |job| job.description.job_id());
            leader.diffs.end(key, id, JobState::Cancelled);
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
