//! `ozone admin fsck`: compares the OM's extents with the blocks that the datanodes have (docs/operations/recovery.md).

mod check;
mod cluster;
mod leaks;
mod losses;
mod lost_files;
mod parity;
mod plan;
mod report;
mod saved;
mod unreferenced;
mod verdict;
mod verifier;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Error, Result, bail};
use clap::Args;
use futures::future::LocalBoxFuture;
use ozone_client::Client;
use ozone_common::report;
use ozone_common::units::{parse_duration_with_unit, parse_size};
use ozone_scm::AdminClient;

use self::check::Check;
use self::cluster::Cluster;
pub use self::report::Report;
use self::saved::StateFile;

/// Arguments of `ozone admin fsck`.
#[derive(Args)]
#[command(
    after_help = "Exit code: 0 if all data has its replicas, 1 if replicas are missing or damaged or blocks are leaked or miscounted, 2 if data is unreadable, 3 if the check is incomplete."
)]
pub struct FsckArgs {
    /// A volume, bucket, snapshot, directory or file, such as /vol/bucket/dir. Unreferenced blocks are found only
    /// by a check of /.
    #[arg(default_value = "/")]
    pub path: String,
    /// Makes the datanodes verify all checksums. They repair the damage that they find.
    #[arg(long)]
    deep: bool,
    /// Deletes the leaked blocks, if the check is complete, all files are readable, and deletion is not suspended.
    #[arg(long, conflicts_with = "path")]
    delete_leaked: bool,
    /// Use this after a restore. Lists the losses, resumes deletion, and exits with 0. If all files are readable, it also
    /// deletes all unreferenced blocks.
    #[arg(long, conflicts_with_all = ["path", "delete_leaked"])]
    accept_losses: bool,
    /// Makes --accept-losses fail if the losses differ from those of the check that printed this digest.
    #[arg(long, value_name = "DIGEST", requires = "accept_losses")]
    plan: Option<String>,
    /// Prints the plan of --accept-losses, and changes nothing.
    #[arg(long, requires = "accept_losses")]
    dry_run: bool,
    /// Saves the progress in this file, and continues from it if it exists. The file is removed when the check ends.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["delete_leaked", "accept_losses"])]
    resume: Option<PathBuf>,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
    /// Maximum number of directory entries, extents and blocks to check per second.
    #[arg(long, value_name = "N", default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Maximum bytes per second that all datanodes together read for --deep.
    #[arg(long, value_name = "SIZE", default_value = "256MB", value_parser = parse_bandwidth)]
    bandwidth: u64,
    /// How long a replica may take to catch up, before it counts as missing.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration_with_unit)]
    settle: Duration,
    /// Maximum number of paths, and of unreferenced blocks, to list. The totals include those that are not listed.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    max_listed: usize,
}

fn parse_bandwidth(text: &str) -> Result<u64> {
    match parse_size(text) {
        Ok(0) => bail!("expected at least one byte"),
        size => size.map_err(Error::from),
    }
}

/// Runs the check that `args` describe. The caller of `client` must be an administrator. After an error, `report`
/// has the findings up to it.
pub fn check<'a>(
    args: &'a FsckArgs,
    client: &'a Client,
    scm: AdminClient,
    report: &'a mut Report,
) -> LocalBoxFuture<'a, Result<()>> {
    // A boxed future is compiled here, and not again in each caller.
    Box::pin(async move {
        let cluster = Cluster::connect(client, scm).await?;
        if args.accept_losses {
            cluster.confirm_epoch().await?;
        }
        let suspension = cluster.suspension().await?;
        if let Some(suspension) = &suspension {
            report.set_suspension(suspension.id, suspension.reason.clone());
        }
        if let Some(problem) = report.with_progress(cluster.follow_moves(false)).await? {
            report!("The restored OM may not have found all moved data yet: {problem}");
        }
        // Read first, so that this check does not clear the later findings of another.
        let known = cluster.lost_files().await?;
        let file = StateFile::of(
            args,
            client.cluster_id().unwrap_or_default(),
            client.epoch(),
        );
        let outcome = Check::new(args, &cluster, report, file).run().await;
        if !args.dry_run
            && let Some(update) = report.lost_files(known, outcome.is_ok())
            && let Err(error) = cluster.record_lost_files(update).await
        {
            // Without that list, the OM would free the blocks to which those files may have moved.
            if args.accept_losses && suspension.is_some() && report.losses().0 > 0 {
                bail!(
                    "deletion stays suspended, because the OM has not stored the list of unreadable files ({error}): check \
                     again, or delete those files and their snapshots"
                );
            }
            report!("The OM has not stored this result for `ozone doctor`: {error}");
        }
        outcome?;
        match suspension {
            _ if args.delete_leaked => leaks::delete(&cluster, report).await?,
            _ if !args.accept_losses => {}
            // SCM has not stored this suspension, so an agreement cannot end it.
            Some(suspension) if suspension.id == 0 => bail!(suspension.reason),
            Some(suspension) => losses::accept(args, &cluster, suspension.id, report).await?,
            None => report!("Deletion is not suspended: --accept-losses has changed nothing."),
        }
        Ok(())
    })
}
