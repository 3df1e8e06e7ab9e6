//! The few steps of the request path that concern only particular verbs. None of them decides about a right, so a verb
//! that is missing here skips no check.

use std::collections::HashMap;

use ozone_om_schema::DeletedSnapshotKey;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchRequest, Change, FileSize, GetExtentsResponse, InodeKind};
use ozone_proto::om::OmRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::access::rights::NeedVisitor;
use crate::error::{Result, refuse};
use crate::ops::inode::batch;
use crate::ops::inode::incremental_truncate::{self, Steps};
use crate::ops::operation::{ReadOperation, SnapshotStep};
use crate::state::apply::CommandContext;
use crate::state::reads::{inode, listing};
use crate::state::retry_cache::RetryCache;
use crate::store::BatchOverlay;
use crate::store::rows::Rows;

pub(crate) fn as_batch(body: &Body) -> Option<&BatchRequest> {
    match body {
        Body::Batch(request) => Some(request),
        _ => None,
    }
}

/// Like [`super::needs`], also for the parts of a batch.
pub(crate) fn all_needs(body: &Body, visit: NeedVisitor<'_>) {
    match as_batch(body) {
        Some(request) => batch::needs_of_parts(request, visit),
        None => super::needs(body, visit),
    }
}

/// Returns the interface that the journal names for a request, or the job that has made it.
pub(crate) fn interface(request: &OmRequest) -> &str {
    match (&request.body, &request.context) {
        (Some(Body::Receive(_)), _) => "mirror",
        (_, Some(context)) => context.interface(),
        (Some(Body::ApplyLifecycle(_)), None) => "lifecycle",
        (Some(Body::AdvanceRestore(_)), None) => "restore",
        (Some(Body::DeleteKeyRequest(_) | Body::RenameKeyRequest(_)), None) => "trash",
        (_, None) => "om",
    }
}

/// Leaves out the synchronous create at the end of a batch.
pub(crate) fn skip_trailing_create(body: &mut Body) {
    if let Body::Batch(request) = body {
        request.skip_create = true;
    }
}

/// Returns the user that a mount names as the writer of the data in a single request, or an empty text.
pub(crate) fn writer(body: &Body) -> &str {
    match body {
        Body::Commit(request) => &request.writer,
        Body::CopyRange(request) => &request.writer,
        _ => "",
    }
}

/// Like [`writer`], also for the parts of a batch.
pub(crate) fn writers(body: &mut Body) -> Vec<&mut String> {
    match body {
        Body::Commit(request) => vec![&mut request.writer],
        Body::CopyRange(request) => vec![&mut request.writer],
        Body::Batch(request) => {
            let changes = request.parts.iter_mut().flat_map(|it| &mut it.change);
            let writers = changes.filter_map(|change| match change {
                Part::Commit(commit) => Some(&mut commit.writer),
                _ => None,
            });
            writers.collect()
        }
        _ => Vec::new(),
    }
}

/// Applies a batch, whose parts succeed or fail independently, and also returns its invalidations.
pub(crate) fn apply_batch(
    body: &Body,
    command: &CommandContext,
    rows: &mut BatchOverlay,
) -> Option<Result<(Reply, Vec<Change>)>> {
    let applied = batch::apply(as_batch(body)?, command, rows);
    Some(applied.map(|(reply, changes)| (Reply::Batch(reply), changes)))
}

/// Returns for each part of a successful trial apply whether the part was accepted.
pub(crate) fn accepted_parts(reply: &Reply) -> Vec<bool> {
    match reply {
        Reply::Batch(reply) => reply.outcomes.iter().map(batch::is_accepted).collect(),
        _ => vec![true],
    }
}

/// Proposes preliminary commands, so that a truncation or a hole stays within its row bound.
pub(super) async fn run_steps(body: &Body, steps: &mut Steps<'_>) -> Result<()> {
    match body {
        Body::SetAttr(request) => incremental_truncate::truncate(request, steps).await,
        Body::Commit(request) => incremental_truncate::punch(request, steps).await,
        Body::Batch(request) => batch::run_steps(request, steps).await,
        _ => Ok(()),
    }
}

/// Runs on every replica after a successful `apply`, but not after a trial.
pub(crate) fn update_retry_cache(
    body: &Body,
    reply: &Reply,
    client: &[u8],
    cache: &mut RetryCache,
) {
    match (body, reply) {
        (Body::OpenSession(_), Reply::OpenSession(reply)) => {
            cache.session_opened(reply.session, client)
        }
        (Body::CloseSession(request), _) => cache.session_closed(request.session),
        _ => {}
    }
}

/// Returns the checkpoint work that must directly follow the command. An empty message gives the same kind.
pub(crate) fn snapshot_step(body: &Body) -> Option<SnapshotStep> {
    if let Body::ReclaimSnapshot(request) = body {
        let key = DeletedSnapshotKey::new(BucketId(request.bucket_id), request.index);
        return Some(SnapshotStep::Reclaim(key));
    }
    super::verb(body)
        .takes_snapshot
        .then_some(SnapshotStep::Create)
}

/// Whether the request may change the record of `ozone.acl.enabled`, which each replica also keeps in memory.
pub(crate) fn may_switch_acls(body: &Body) -> bool {
    matches!(body, Body::RecordIdentity(_))
}

/// Serves a read in the `.snapshot` directory itself.
pub(crate) fn read_snapshot_dir(body: &Body, rows: &impl Rows) -> Result<Reply> {
    match body {
        Body::GetAttr(request) => inode::snapshots_attr(request, rows).map(Reply::GetAttr),
        Body::Lookup(request) => inode::lookup_snapshot(request, rows).map(Reply::Lookup),
        Body::ReadDir(request) => listing::read_snapshots(request, rows).map(Reply::ReadDir),
        Body::CheckAccess(request) => request.read(rows).map(Reply::CheckAccess),
        _ => Err(refuse::invalid(
            "the .snapshot directory does not support this request",
        )),
    }
}

/// Returns the S3 secrets in the reply to a write, which the runner decrypts.
pub(crate) fn secrets(reply: &mut Reply) -> Vec<&mut String> {
    match reply {
        Reply::CreateS3Key(reply) => reply.key.secret.iter_mut().collect(),
        Reply::GetS3SecretResponse(reply) => vec![&mut reply.s3_secret.aws_secret],
        Reply::SetS3SecretResponse(reply) => vec![&mut reply.secret_key],
        _ => Vec::new(),
    }
}

/// Adds to `changes` the sizes of the files that the reply shows after a change of their content.
pub(crate) fn add_sizes(reply: Option<&Reply>, changes: &mut [Change]) {
    let files = match reply {
        Some(Reply::Commit(it)) => Vec::from_iter(&it.inode),
        Some(Reply::SetAttr(it)) => Vec::from_iter(&it.inode),
        Some(Reply::CopyRange(it)) => Vec::from_iter(&it.inode),
        Some(Reply::Batch(it)) => it.outcomes.iter().flat_map(|it| &it.inode).collect(),
        _ => return,
    };
    let rows = files.into_iter().flat_map(|it| &it.row);
    let rows = rows.filter(|row| row.kind() == InodeKind::File);
    let rows: HashMap<_, _> = rows.map(|row| (row.object_id, row)).collect();
    for change in changes.iter_mut().filter(|it| it.name.is_empty()) {
        change.size = rows.get(&change.object_id).map(|row| FileSize {
            bytes: row.size,
            update_id: row.update_id,
        });
    }
}

/// Returns the extent map in the reply, whose secrets the OM unwraps.
pub(crate) fn extent_map(reply: &mut Reply) -> Option<&mut GetExtentsResponse> {
    match reply {
        Reply::GetExtents(reply) => Some(reply),
        Reply::ReadKey(reply) => reply.map.as_mut(),
        _ => None,
    }
}

/// Returns the inode that a name resolved to. The runner repeats the read if that inode is being unlinked.
pub(crate) fn resolved_inode(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Lookup(reply) => Some(reply.inode.as_ref()?.row.as_ref()?.object_id),
        _ => None,
    }
}

/// Marks a reply whose rows may show the unsent writes of a stalled file.
pub(crate) fn mark_unsent(reply: &mut Reply) {
    if let Reply::GetAttr(reply) = reply {
        reply.shows_unsent = true;
    }
}
