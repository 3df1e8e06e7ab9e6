//! `--accept-losses`: the operator's agreement that ends the suspension of deletion after a restore (docs/design/raft.md).

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use ozone_client::data::BlockError;
use ozone_common::report;
use ozone_proto::fsck::{Block, BlockCheck, JOURNAL_BIT};
use ozone_proto::hdds::datanode::Result as Code;

use crate::FsckArgs;
use crate::cluster::Cluster;
use crate::report::Report;

/// Ends the suspension `id`, which preceded the check in `report`. Deletes the unreferenced blocks if all files are readable.
///
/// For example, file F has moved from block A to B, and that record has expired. F is unreadable, and B, its only copy, looks
/// like data from after the backup.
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
    if unreadable > 0
        && let Some(gap) = gap_in_moves(cluster, plan.unreferenced()).await?
    {
        bail!(
            "deletion stays suspended, because the data of unreadable files may only have moved, and {gap}; or else delete \
             those files and their snapshots, and check again"
        );
    }
    let keeps_blocks = unreadable > 0 && unreferenced > 0;
    let steps = if keeps_blocks {
        format!(
            "accept {unreadable} unreadable extents, keep {unreferenced} unreferenced blocks that may hold their data, and resume \
             deletion. `ozone admin fsck --delete-leaked` deletes those blocks once the unreadable files and their snapshots are deleted"
        )
    } else {
        format!(
            "accept {unreadable} unreadable extents, delete {unreferenced} unreferenced blocks, and resume deletion"
        )
    };
    if args.dry_run {
        report!("Would {steps}.");
        return Ok(());
    }
    // A datanode may have returned during the check. The OM then refuses to delete the blocks that it has found.
    if let Some(problem) = cluster.follow_moves(true).await? {
        bail!(
            "deletion stays suspended, because the unreferenced blocks may hold moved data ({problem}): start all datanodes, and check again"
        );
    }
    report!("Will {steps}.");
    if !keeps_blocks {
        // SCM holds these deletions back until it resumes, and a further restore cancels them.
        cluster.delete(plan.unreferenced()).await?;
        let deleted = plan.unreferenced().len();
        report.add_deleted_blocks(deleted);
        if (deleted as u64) < unreferenced {
            bail!(
                "deletion stays suspended, because one run queues only {deleted} blocks: check and accept again"
            );
        }
    }
    cluster.resume_deletion(id).await?;
    report.set_accepted();
    Ok(())
}

/// Returns the reason why the OM may have missed a move although all known replicas have answered, with its remedy.
///
/// For example, file F has moved from block A to B, and the three datanodes with that record are dead. F is whole again when
/// one of them returns, but only while the OM follows moves. The agreement would end that.
async fn gap_in_moves(cluster: &Cluster, unreferenced: &[Block]) -> Result<Option<String>> {
    if cluster.has_skipped_moves().await? {
        return Ok(Some(
            "the OM last went back to a state with the layout of release 0.4.0, which records no moves: restore a newer backup if \
             those files were readable before that"
                .to_owned(),
        ));
    }
    // The OM refers to each block of the journal that it has read.
    for block in unreferenced.iter().filter(|it| it.local >= JOURNAL_BIT) {
        if is_committed(cluster, *block).await? {
            return Ok(Some(format!(
                "the OM has not read block {}:{} of the move log: restore a newer backup if that lasts",
                block.container, block.local
            )));
        }
    }
    if !cluster.is_following().await? {
        return Ok(None);
    }
    cluster.absent_data().await
}

/// A failed write can leave a file without a commit. No source was freed for its records.
async fn is_committed(cluster: &Cluster, block: Block) -> Result<bool> {
    let checks = [BlockCheck {
        local: block.local,
        ..Default::default()
    }];
    let containers = cluster.locate(&BTreeSet::from([block.container])).await?;
    for replica in containers.values().flat_map(|it| &it.replicas) {
        let states = match replica.check_blocks(&checks).await {
            Err(BlockError::Datanode {
                result: Code::ContainerNotFound,
                ..
            }) => continue,
            reply => reply?.blocks,
        };
        if states.iter().any(|it| it.committed > 0) {
            return Ok(true);
        }
    }
    Ok(false)
}
