//! Where the space goes: for the cluster and its disks, for a path, or for a user (docs/operations/monitoring.md).

use ozone_model::Redundancy;
use ozone_proto::namespace::Usage;

use super::replies::accounting::{
    Accounting, ClusterSpace, Content, DatanodeSpace, DiskSpace, PartSpace, UsedSpace,
};
use super::{ApiError, Call, Result, cluster, containers};
use crate::cluster::{Datanode, Storage};
use crate::mirror::{Node, Total};

pub(super) fn content(usage: Usage) -> Content {
    Content {
        files: usage.names - usage.directories,
        logical: usage.size,
        with_copies: usage.space,
    }
}

pub(super) async fn report(call: Call) -> Result<Accounting> {
    let (path, user) = (call.text("path").to_owned(), call.text("user").to_owned());
    if !user.is_empty() {
        let owners = call.read(|view| view.owners()).await?;
        let own = owners.into_iter().filter(|it| it.user == user);
        let usage = own.filter_map(|it| it.usage).sum();
        return Ok(Accounting::Part(content(usage).into()));
    }
    match path.trim_matches('/') {
        "" => of_cluster(&call).await.map(Accounting::Cluster),
        _ => of_path(&call, path).await.map(Accounting::Part),
    }
}

/// Snapshots and pending deletions are known by bucket, without their copies.
async fn of_path(call: &Call, path: String) -> Result<PartSpace> {
    let missing = ApiError::not_found(&path);
    let found = call.read(move |view| {
        let Some(node) = view.resolve(&path)? else {
            return Ok(None);
        };
        let mut reply = PartSpace::from(content(view.usage(&node)?));
        let mut sums = [Usage::default(); 2];
        for bucket in view.buckets(&node)? {
            sums[0] += view.total(Total::Snapshots {
                bucket: bucket.id().0,
            })?;
            sums[1] += view.total(Total::Deleted {
                bucket: bucket.id().0,
            })?;
        }
        if matches!(node, Node::Volume(_) | Node::Bucket(_)) {
            [reply.snapshots, reply.pending_deletion] = sums.map(|sum| Some(sum.size));
        }
        Ok(Some(reply))
    });
    found.await?.ok_or(missing)
}

/// Splits the block data into garbage and the shares of snapshots and of files, with their copies. Shared blocks are
/// referred to more than once, so a share takes only the bytes that the earlier ones leave of a container.
async fn shares(call: &Call) -> Result<[u64; 3]> {
    let (mut shares, mut after) = ([0; 3], 0);
    loop {
        let page = containers::page_after(call, after).await?;
        let Some(last) = page.keys().next_back() else {
            return Ok(shares);
        };
        after = *last;
        let added = call.read(move |view| {
            for (container, info) in page {
                let redundancy = Redundancy::of_container(&info);
                // The size of a striped container is that of its largest unit.
                let mut left = info
                    .used_bytes
                    .saturating_mul(redundancy.min_readable() as u64);
                let totals = [
                    Total::Garbage { container },
                    Total::Pinned { container },
                    Total::Referenced { container },
                ];
                for (share, total) in shares.iter_mut().zip(totals) {
                    let bytes = view.total(total)?.size.unsigned_abs().min(left);
                    left -= bytes;
                    *share += redundancy.stored_bytes(bytes);
                }
            }
            Ok(shares)
        });
        shares = added.await?;
    }
}

async fn of_cluster(call: &Call) -> Result<ClusterSpace> {
    let usage = call.read(|view| view.usage(&Node::Root)).await?;
    let ([garbage, snapshots, files], seen) = (shares(call).await?, call.seen());
    cluster::status(&seen)?;
    let Storage {
        capacity,
        blocks,
        metadata,
        logs,
        reserved,
        free,
    } = seen.storage();
    // While copies are missing, fewer bytes are stored than the containers should have.
    let files = files.min(blocks);
    let snapshots = snapshots.min(blocks - files);
    let garbage = garbage.min(blocks - files - snapshots);
    let used = blocks + metadata + logs;
    let datanode = |node: Datanode<'_>| {
        let disks = node.0.storage.iter().map(|disk| DiskSpace {
            location: disk.location.clone(),
            storage: Storage::of(std::iter::once(disk), 0),
        });
        let logs = node.0.report.as_ref().map_or(0, |report| report.log_bytes);
        DatanodeSpace {
            uuid: node.uuid().to_owned(),
            address: node.address(),
            logs,
            disks: disks.collect(),
        }
    };
    Ok(ClusterSpace {
        content: content(usage),
        used: UsedSpace {
            files,
            snapshots,
            garbage,
            pending_deletion: blocks - files - snapshots - garbage,
            metadata,
            logs,
        },
        used_total: used,
        usable: seen.usable_bytes(),
        reserved,
        free,
        other_files: capacity.saturating_sub(used + reserved + free),
        capacity,
        datanodes: seen
            .datanodes()
            .filter(|node| !node.is_dead())
            .map(datanode)
            .collect(),
    })
}
