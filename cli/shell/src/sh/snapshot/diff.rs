//! `ozone sh snapshot diff` and `listDiff`.

use std::time::Duration;

use clap::ValueEnum;
use ozone_client::Objects;
use ozone_client::objects::{DiffPage, SnapshotPair};
use ozone_client::wire::om::snapshot_diff_response::JobStatusProto;
use ozone_client::wire::om::{SnapshotDiffJobProto, SnapshotDiffResponse};
use ozone_common::terminal;
use ozone_common::waiting::Wait;

use super::view::{DiffView, JobView, line};
use super::{Target, bucket_of};
use crate::error::{CliError, Result};
use crate::output::{Listing, print_json, print_line};
use crate::sh::page::ListOptions;
use crate::shell::Shell;

/// How many times a running job is polled before the command prints its status instead of the report.
const MAX_POLLS: u32 = 80;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const JOB_NOT_FOUND: &str = "No snapshot diff job found. Job may not have been submitted or was removed during \
                       cleanup.\nSubmit a new snapshot diff job without using the --get-report option.\n";

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Diff {
    #[command(flatten)]
    target: Target,
    /// The snapshot before the changes
    #[arg(value_name = "FROM")]
    from: String,
    /// The snapshot after the changes, or . for the live tree. If it is the older one, the report lists the changes that lead back to it
    #[arg(value_name = "TO")]
    to: String,
    /// Continuation token from the previous page
    #[arg(short, long, default_value = "", hide_default_value = true)]
    token: String,
    /// Maximum number of entries per page
    #[arg(short, long, default_value_t = 5000)]
    page_size: u32,
    /// Cancel the diff job
    #[arg(short, long)]
    cancel: bool,
    /// Print the report instead of submitting a job
    #[arg(short = 'r', long)]
    get_report: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[arg(long, visible_alias = "ffd", hide = true)]
    force_full_diff: bool,
    #[arg(long, visible_alias = "dnld", hide = true)]
    disable_native_libs_diff: bool,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ListDiff {
    #[command(flatten)]
    target: Target,
    /// List only jobs in this state
    #[arg(long, ignore_case = true, default_value = "in_progress")]
    job_status: JobStatus,
    /// List jobs in any state
    #[arg(long)]
    all_status: bool,
    /// Also print the id, creation time and number of entries of each job
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    options: ListOptions,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "snake_case")]
enum JobStatus {
    Queued,
    InProgress,
    Done,
    Failed,
    Rejected,
}

impl JobStatus {
    fn name(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::InProgress => "in_progress",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
        }
    }
}

impl Diff {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let pair = SnapshotPair {
            of: bucket_of(&address)?,
            from: &self.from,
            to: &self.to,
        };
        let objects = shell.client(&address).await?.objects();
        if self.cancel {
            return print_line(&objects.cancel_snapshot_diff(pair).await?).await;
        }
        if !self.get_report {
            return print_line(&objects.submit_snapshot_diff(pair).await?).await;
        }
        let page = DiffPage {
            token: self.token.clone(),
            size: self.page_size,
        };
        let response = wait_for_job(objects, pair, &page).await?;
        match self.json {
            true => print_json(&DiffView::from(response)).await,
            false => print_report(response, pair).await,
        }
    }
}

/// Polls until the job is no longer in progress, at most [`MAX_POLLS`] times. Most jobs finish quickly, so the user rarely
/// has to repeat the command. A job that has existed, and that a new leader does not know, is submitted again: its report
/// is the same, so tokens stay valid.
async fn wait_for_job(
    objects: &Objects,
    pair: SnapshotPair<'_>,
    page: &DiffPage,
) -> Result<SnapshotDiffResponse> {
    let _wait = Wait::begin(|| "the OM to compare the snapshots");
    let mut polls = 1;
    loop {
        let response = objects.snapshot_diff(pair, page).await?;
        let has_existed = polls > 1 || !page.token.is_empty();
        match response.job_status() {
            _ if polls == MAX_POLLS => return Ok(response),
            JobStatusProto::InProgress => {}
            JobStatusProto::NotFound if has_existed => {
                drop(objects.submit_snapshot_diff(pair).await?)
            }
            _ => return Ok(response),
        }
        polls += 1;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn print_report(response: SnapshotDiffResponse, pair: SnapshotPair<'_>) -> Result<()> {
    let status = response.job_status();
    let Some(report) = response.snapshot_diff_report else {
        let text = match (status, response.reason) {
            (JobStatusProto::NotFound, _) => JOB_NOT_FOUND.to_owned(),
            (status, Some(reason)) => {
                format!("Snapshot diff job is {}: {reason}", status.as_str_name())
            }
            (status, None) => format!("Snapshot diff job is {}", status.as_str_name()),
        };
        return print_line(&text).await;
    };
    let mut text = format!(
        "Difference between snapshot: {} and snapshot: {}\n",
        pair.from, pair.to
    );
    for entry in &report.diff_list {
        text.push_str(&terminal::line(&line(entry)));
        text.push('\n');
    }
    if let Some(token) = report.token {
        text.push_str(&format!("Next token: {token}"));
    }
    print_line(&text).await
}

/// Applies `--start` and `--prefix` to job ids. Jobs are in creation order, so an unknown `start` has no position and
/// is an error.
fn select_jobs(
    mut jobs: Vec<SnapshotDiffJobProto>,
    start: &str,
    prefix: &str,
) -> Result<Vec<SnapshotDiffJobProto>> {
    if !start.is_empty() {
        let Some(index) = jobs.iter().position(|job| job.job_id() == start) else {
            return Err(CliError::Argument(format!(
                "--start: no listed job has the id {start}; use --all-status if its status has changed"
            )));
        };
        jobs.drain(..=index);
    }
    jobs.retain(|job| job.job_id().starts_with(prefix));
    Ok(jobs)
}

impl ListDiff {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let bucket = bucket_of(&address)?;
        let limit = usize::try_from(self.options.limit()?).unwrap_or(usize::MAX);
        let objects = shell.client(&address).await?.objects();
        let jobs = objects
            .list_snapshot_diffs(bucket, self.job_status.name(), self.all_status)
            .await?;
        let jobs = select_jobs(jobs, &self.options.start, &self.options.prefix)?;
        let mut listing = Listing::default();
        listing
            .print(
                jobs.into_iter()
                    .take(limit)
                    .map(|job| JobView::new(job, self.verbose)),
            )
            .await?;
        listing.end().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_and_prefix_select_jobs_by_id() {
        let jobs = ["b1", "a1", "b2"].map(|id| SnapshotDiffJobProto {
            job_id: Some(id.to_owned()),
            ..Default::default()
        });
        let ids = |start, prefix| -> Vec<String> {
            let selected = select_jobs(jobs.to_vec(), start, prefix).unwrap();
            selected.into_iter().filter_map(|job| job.job_id).collect()
        };
        assert_eq!(ids("", ""), ["b1", "a1", "b2"]);
        assert_eq!(ids("b1", ""), ["a1", "b2"]);
        assert_eq!(ids("", "b"), ["b1", "b2"]);
        assert_eq!(ids("a1", "b"), ["b2"]);
        assert!(ids("b2", "").is_empty());
        assert!(select_jobs(jobs.to_vec(), "unknown", "").is_err());
    }
}
