//! `--accept-losses`: the operator's agreement that ends the suspension of deletion after a restore (docs/adr/0041).

use anyhow::{Result, bail};

use super::FsckArgs;
use super::check::Check;
use super::cluster::Cluster;
use super::report::Report;

/// Queues all unreferenced blocks for deletion, and ends the suspension `id`, which preceded the check in `report`.
pub(super) async fn accept(
    args: &FsckArgs,
    cluster: &Cluster,
    id: u64,
    report: &mut Report,
) -> Result<()> {
    if !report.is_complete() {
        bail!(
            "deletion stays suspended, because the losses are not known: start all datanodes, and check again"
        );
    }
    let (unreadable, unreferenced) = report.losses();
    let plan = format!(
        "accept {unreadable} unreadable extents, delete {unreferenced} unreferenced blocks, and resume deletion"
    );
    if args.dry_run {
        eprintln!("Would {plan}.");
        return Ok(());
    }
    eprintln!("Will {plan}.");
    // SCM holds these deletions back until it resumes, and a further restore cancels them.
    let mut sweep = Report::new(args);
    if unreferenced > 0 {
        Check::new(args, cluster, &mut sweep)
            .delete_unreferenced()
            .await?;
    }
    cluster.resume_deletion(id).await?;
    report.set_accepted(&sweep);
    Ok(())
}
