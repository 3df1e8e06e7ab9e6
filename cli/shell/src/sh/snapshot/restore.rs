//! `ozone sh snapshot restore`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use indicatif::{ProgressBar, ProgressFinish};
use ozone_client::objects::{BucketName, Objects};
use ozone_client::proto::KeptDraft;
use ozone_client::wire::restore::restore_change::Kind;
use ozone_client::wire::restore::{
    PreviewRestoreRequest, RestoreChange, RestoreJob, RestoreSnapshotRequest, RestoreState,
};
use ozone_common::terminal;
use serde::Serialize;

use super::{Target, bucket_of};
use crate::error::{CliError, Result};
use crate::output::{Format, print, print_stderr};
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
#[command(group(clap::ArgGroup::new("action").required(true).args(["snapshot", "status", "cancel"])))]
pub(crate) struct Restore {
    #[command(flatten)]
    target: Target,
    /// Snapshot name
    #[arg(value_name = "SNAPSHOT")]
    snapshot: Option<String>,
    /// A file or directory in the bucket (default: the whole bucket)
    #[arg(value_name = "PATH")]
    path: Option<OsString>,
    /// List the changes without making them: + create, - remove, M replace, R move, ! skip
    #[arg(long, conflicts_with_all = ["status", "cancel", "no_wait", "json"])]
    dry_run: bool,
    /// Do not keep the snapshot that allows the restore to be undone
    #[arg(long, conflicts_with_all = ["status", "cancel"])]
    no_undo: bool,
    /// Return at once, while the OM completes the restore in the background
    #[arg(long)]
    no_wait: bool,
    /// Show the current or last restore of the bucket
    #[arg(long)]
    status: bool,
    /// Stop the current restore; files that are already restored stay restored
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JobView<'a> {
    state: &'a str,
    snapshot: &'a str,
    path: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    undo_snapshot: &'a str,
    restored: u64,
    removed: u64,
    moved: u64,
    skipped: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
}

impl<'a> From<&'a RestoreJob> for JobView<'a> {
    fn from(job: &'a RestoreJob) -> Self {
        let counts = job.counts.unwrap_or_default();
        Self {
            state: job
                .state()
                .as_str_name()
                .trim_start_matches("RESTORE_STATE_"),
            snapshot: &job.snapshot,
            path: String::from_utf8_lossy(&job.path).into_owned(),
            undo_snapshot: &job.undo_snapshot,
            restored: counts.restored,
            removed: counts.removed,
            moved: counts.moved,
            skipped: counts.skipped,
            error: &job.error,
        }
    }
}

impl Restore {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let BucketName { volume, bucket } = bucket_of(&address)?;
        let client = shell.client(&address).await?;
        let objects = client.objects();
        if self.status {
            let job = objects.restore_status(volume, bucket).await?;
            return self.format.print(&job.as_ref().map(JobView::from)).await;
        }
        let path = match self.path.unwrap_or_default().into_string() {
            Ok(text) => shell.key_in(&address, &text).await?.into_bytes(),
            Err(bytes) if !address.is_from_mount => bytes.into_vec(),
            Err(_) => {
                let remedy = format!("the path is not UTF-8: name the bucket as {volume}/{bucket}");
                return Err(CliError::Argument(remedy));
            }
        };
        let request = RestoreSnapshotRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            snapshot: self.snapshot.unwrap_or_default(),
            path: path.into(),
            no_undo: self.no_undo,
            ..Default::default()
        };
        // The list only serves a warning, and the OM refuses it before the finalization.
        let drafts = client.namespace().list_drafts(volume, bucket, "").await;
        let drafts = drafts.unwrap_or_default();
        if self.dry_run {
            preview(objects, request.clone()).await?;
            let path = request.path.strip_prefix(b"./");
            warn_of_drafts(&drafts, path.unwrap_or(&request.path));
            return Ok(());
        }
        let mut job = match self.cancel {
            true => objects.cancel_restore(volume, bucket).await?,
            false => objects.start_restore(request).await?,
        };
        if !self.cancel {
            warn_of_drafts(&drafts, &job.path);
        }
        if !self.no_wait {
            job = objects.await_restore(job, spinner()).await?;
        }
        self.format.print(&JobView::from(&job)).await?;
        match job.state() {
            RestoreState::Failed => Err(incomplete(&job, &job.error)),
            RestoreState::Cancelled if !self.cancel => Err(incomplete(&job, "it was cancelled")),
            _ => Ok(()),
        }
    }
}

/// Names the abandoned drafts that a restore of `path` takes from the mounts. Its plan and its counts cover only objects.
fn warn_of_drafts(drafts: &[KeptDraft], path: &[u8]) {
    let is_prefix = matches!(path.last(), None | Some(b'/'));
    for draft in drafts.iter().filter(|it| !it.is_set_aside) {
        let rest = draft.key.as_bytes().strip_prefix(path);
        if rest.is_some_and(|rest| is_prefix || matches!(rest.first(), None | Some(b'/'))) {
            print_stderr(&format!(
                "The restore sets aside the abandoned draft of {}, which no snapshot has. To keep it, run `ozone sh draft recover`.",
                draft.key
            ));
        }
    }
}

/// Returns a function that shows the progress of a job on a terminal.
pub(crate) fn spinner() -> impl FnMut(&RestoreJob) {
    let spinner = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    move |job: &RestoreJob| {
        let counts = job.counts.unwrap_or_default();
        spinner.set_message(format!(
            "{} entries",
            counts.restored + counts.removed + counts.moved
        ));
        spinner.tick();
    }
}

fn incomplete(job: &RestoreJob, reason: &str) -> CliError {
    let reason = reason.trim_end_matches('.');
    CliError::IncompleteRestore(match job.undo_snapshot.as_str() {
        "" => reason.to_owned(),
        undo => format!("{reason}. Snapshot {undo} has the state before it"),
    })
}

async fn preview(objects: &Objects, restore: RestoreSnapshotRequest) -> Result<()> {
    let mut request = PreviewRestoreRequest {
        volume: restore.volume,
        bucket: restore.bucket,
        snapshot: restore.snapshot,
        path: restore.path,
        cursor: None,
    };
    loop {
        let page = objects.preview_restore(request.clone()).await?;
        print(&page.changes.iter().map(line).collect::<String>()).await?;
        request.cursor = page.cursor;
        if request.cursor.is_none() {
            return Ok(());
        }
    }
}

fn line(change: &RestoreChange) -> String {
    let [path, from] = [&change.path, &change.from].map(|it| String::from_utf8_lossy(it));
    let [path, from] = [&path, &from].map(|it| terminal::line(it));
    match change.kind() {
        Kind::Create => format!("+\t./{path}\n"),
        Kind::Remove => format!("-\t./{path}\n"),
        Kind::Modify => format!("M\t./{path}\n"),
        Kind::Move => format!("R\t./{from} -> ./{path}\n"),
        Kind::Skip => format!("!\t./{path}\n"),
    }
}
