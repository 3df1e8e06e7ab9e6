//! `--delete-leaked`: deletes the blocks that a whole check has proved leaked (docs/design/repair.md).

use anyhow::{Result, bail};

use crate::cluster::Cluster;
use crate::report::Report;

/// Queues the leaked blocks of `report` for deletion, unless one of them may hold the data of a file.
pub(crate) async fn delete(cluster: &Cluster, report: &mut Report) -> Result<()> {
    if report.leaked().is_empty() {
        return Ok(());
    }
    if let Some(doubt) = report.doubt_about_leaks() {
        bail!("no leaked block is deleted, because {doubt}");
    }
    // An OM that runs on an old copy of its database takes all newer blocks for leaks. SCM notices that here at the latest.
    cluster.confirm_epoch().await?;
    if let Some(suspension) = cluster.suspension().await? {
        bail!(
            "no leaked block is deleted, because {}: check again",
            suspension.reason
        );
    }
    cluster.delete(report.leaked()).await?;
    report.set_leaks_deleted();
    Ok(())
}
