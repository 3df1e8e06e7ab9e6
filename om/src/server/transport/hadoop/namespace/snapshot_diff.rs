//! SnapshotDiff. The client submits no job, and repeats the request until the status is DONE or it gets an error.

use ozone_proto::LIVE_TREE;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::snapshot_diff_response::JobStatusProto;
use ozone_proto::om::{
    SnapshotDiffReportProto, SnapshotDiffRequest, SnapshotDiffResponse, Status,
    SubmitSnapshotDiffRequest,
};

use crate::error::{OmError, Result, refuse};
use crate::server::transport::hadoop::call::{Call, reply_of};

/// The client's pause between its requests. Most diffs take less.
const POLL_MS: i64 = 100;

pub(super) async fn report(
    call: &Call<'_>,
    request: SnapshotDiffRequest,
) -> Result<SnapshotDiffResponse> {
    // A new request looks like a repeated one, and would get an outdated report.
    if [request.from_snapshot(), request.to_snapshot()].contains(&LIVE_TREE) {
        return Err(refuse::invalid(
            "to compare with the live tree, pass an empty snapshot name instead of '.'",
        ));
    }
    let mut reply = reply_of!(
        call.read(Body::SnapshotDiffRequest(request.clone()))
            .await?,
        SnapshotDiffResponse
    )?;
    match reply.job_status() {
        _ if request.from_snapshot == request.to_snapshot => {
            reply.set_job_status(JobStatusProto::Done)
        }
        JobStatusProto::Done | JobStatusProto::InProgress | JobStatusProto::Queued => {}
        JobStatusProto::NotFound | JobStatusProto::Cancelled => {
            submit(call, &request).await?;
            reply.set_job_status(JobStatusProto::InProgress);
        }
        JobStatusProto::Failed | JobStatusProto::Rejected => {
            submit(call, &request).await?;
            let message = format!(
                "the snapshot diff has failed ({}): try again",
                reply.reason()
            );
            return Err(OmError::refused(Status::InternalError, message));
        }
    }
    reply.wait_time_in_ms = Some(POLL_MS);
    // The client builds a path from these names, whatever the status.
    let report = reply
        .snapshot_diff_report
        .get_or_insert(SnapshotDiffReportProto {
            volume_name: request.volume_name,
            bucket_name: request.bucket_name,
            from_snapshot: request.from_snapshot,
            to_snapshot: request.to_snapshot,
            ..Default::default()
        });
    for entry in &mut report.diff_list {
        for path in entry.source_path.iter_mut().chain(&mut entry.target_path) {
            // Hadoop adds this prefix when it prints an entry.
            *path = path.strip_prefix("./").unwrap_or(path.as_str()).to_owned();
        }
    }
    Ok(reply)
}

async fn submit(call: &Call<'_>, request: &SnapshotDiffRequest) -> Result<()> {
    let job = SubmitSnapshotDiffRequest {
        volume_name: request.volume_name.clone(),
        bucket_name: request.bucket_name.clone(),
        from_snapshot: request.from_snapshot.clone(),
        to_snapshot: request.to_snapshot.clone(),
        ..Default::default()
    };
    call.read(Body::SubmitSnapshotDiffRequest(job))
        .await
        .map(drop)
}
