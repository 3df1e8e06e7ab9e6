//! `--accept-losses`: the operator's agreement that ends the suspension of deletion after a restore (docs/adr/0041).

use anyhow::{Result, bail};

use crate::FsckArgs;
use crate::cluster::Cluster;
use crate::report::Report;

/// Queues the reported unreferenced blocks for deletion, and ends the suspension `id`, which preceded the check in `report`.
pub(crate) async fn accept(
    args: &FsckArgs,
    cluster: &Cluster,
    id: u64,
    report: &mut Report,
) -> Result<()> {
    let Some(plan) = report.plan() else {
        bail!(
            "deletion stays suspended, because the losses are not known: start all datanodes, and check again"
        );
    };
    if args.plan.as_ref().is_some_and(|it| *it != plan.digest()) {
        bail!(
            "deletion stays suspended, because the losses differ from those of --plan: run `ozone admin fsck` again"
        );
    }
    let (unreadable, unreferenced) = report.losses();
    let steps = format!(
        "accept {unreadable} unreadable extents, delete {unreferenced} unreferenced blocks, and resume deletion"
    );
    if args.dry_run {
        eprintln!("Would {steps}.");
        return Ok(());
    }
    eprintln!("Will {steps}.");
    // SCM holds these deletions back until it resumes, and a further restore cancels them.
    cluster.delete(plan.unreferenced()).await?;
    let deleted = plan.unreferenced().len();
    report.add_deleted_blocks(deleted);
    if (deleted as u64) < unreferenced {
        bail!(
            "deletion stays suspended, because one run queues only {deleted} blocks: check and accept again"
        );
    }
    cluster.resume_deletion(id).await?;
    report.set_accepted();
    Ok(())
}
