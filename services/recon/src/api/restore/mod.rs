//! The ways back: a job of the OM for a bucket's owner, a copy of one file for every user, and the trash.

mod copy;

use axum::http::StatusCode;
use ozone_client::objects::KeyName;
use ozone_client::ofs::{NewMode, OfsError, OfsPath};
use ozone_client::{Client, Ofs};
use ozone_model::hadoop::trash::TRASH;
use ozone_proto::restore::{
    PreviewRestoreRequest, RestoreChange, RestoreJob, RestoreSnapshotRequest,
};

pub(super) use self::copy::file;
use super::replies::restore::{PlannedChange, Restore, RestorePreview, RestoreStatus};
use super::{ApiError, Call, Result, key_name};

/// The most changes in a preview, and the most pages that it reads.
const PREVIEWED: usize = 200;
const PREVIEW_PAGES: usize = 20;
const PRIVATE: NewMode = NewMode {
    bits: 0o700,
    umask: 0,
};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn describe(job: RestoreJob) -> Restore {
    let counts = job.counts.unwrap_or_default();
    Restore {
        id: job.id.to_string(),
        state: job
            .state()
            .as_str_name()
            .trim_start_matches("RESTORE_STATE_"),
        changed: counts.restored + counts.removed + counts.moved,
        snapshot: job.snapshot,
        undo_snapshot: job.undo_snapshot,
        error: job.error,
    }
}

pub(super) async fn preview(call: Call) -> Result<RestorePreview> {
    let (client, name) = (call.client().await?, key_name(call.text("path")));
    let mut request = PreviewRestoreRequest {
        volume: name.volume.to_owned(),
        bucket: name.bucket.to_owned(),
        snapshot: call.text("snapshot").to_owned(),
        path: name.key.to_owned().into(),
        cursor: None,
    };
    // Without a snapshot, the source is the present.
    let (mut changes, mut more) = (Vec::new(), !request.snapshot.is_empty());
    for _ in 0..PREVIEW_PAGES {
        if !more || changes.len() > PREVIEWED {
            break;
        }
        let page = client.objects().preview_restore(request.clone()).await?;
        changes.extend(page.changes);
        (more, request.cursor) = (page.cursor.is_some(), page.cursor);
    }
    let planned = |it: &RestoreChange| PlannedChange {
        kind: it.kind().as_str_name(),
        path: text(&it.path),
        from: text(&it.from),
    };
    Ok(RestorePreview {
        more: more || changes.len() > PREVIEWED,
        changes: changes.iter().take(PREVIEWED).map(planned).collect(),
    })
}

pub(super) async fn start(client: &Client, name: KeyName<'_>, snapshot: String) -> Result<Restore> {
    let request = RestoreSnapshotRequest {
        volume: name.volume.to_owned(),
        bucket: name.bucket.to_owned(),
        snapshot,
        path: name.key.to_owned().into(),
        ..Default::default()
    };
    Ok(describe(client.objects().start_restore(request).await?))
}

pub(super) async fn status(call: Call) -> Result<RestoreStatus> {
    let (client, name) = (call.client().await?, key_name(call.text("path")));
    let job = client
        .objects()
        .restore_status(name.volume, name.bucket)
        .await?;
    Ok(RestoreStatus {
        job: job.map(describe),
    })
}

/// Moves an entry of the trash to the key `to`, and replaces nothing.
pub(super) async fn from_trash(client: &Client, name: KeyName<'_>, to: &str) -> Result<()> {
    let path = |key| OfsPath::in_bucket(name.volume, name.bucket, key);
    let (from, to, trash) = (path(name.key)?, path(to)?, path(TRASH)?);
    if !from.parent().is_within(&trash) || to.is_within(&trash) || !to.same_bucket(&from) {
        return Err(ApiError::invalid(format!(
            "choose an entry of {trash}, and a new path outside of it"
        )));
    }
    let ofs = Ofs::new(client.clone(), true);
    ofs.status(&from).await?;
    // The rights of a directory that is gone are unknown, and may have been all that protected the entry.
    ofs.mkdirs_with(&to.parent(), Some(PRIVATE)).await?;
    match ofs.rename_exactly(&from, &to, false).await {
        Err(OfsError::Exists) => Err(ApiError::new(
            StatusCode::CONFLICT,
            format!(
                "{to} exists: choose another path, or restore the entries of a directory one by one"
            ),
        )),
        moved => Ok(moved?),
    }
}
