//! Where the space goes: for the cluster and its disks, for a path, or for a user (docs/operations/monitoring.md).

use std::collections::BTreeMap;

use ozone_model::Redundancy;
use ozone_proto::hdds::ContainerInfoProto;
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

/// Splits the block data into the shares of `sums`, with their copies. Shared blocks are referred to more than once, so
/// a share takes only the bytes that the earlier ones leave of a container.
fn shares(known: &BTreeMap<u64, ContainerInfoProto>, sums: [Vec<(u64, Usage)>; 3]) -> [u64; 3] {
    let mut left: BTreeMap<u64, u64> = known
        .iter()
        .map(|(id, info)| (*id, info.used_bytes))
        .collect();
    sums.map(|sums| {
        let share = |(id, sum): (u64, Usage)| {
            let left = left.get_mut(&id)?;
            let bytes = sum.size.unsigned_abs().min(*left);
            *left -= bytes;
            Some(Redundancy::of_container(known.get(&id)?).stored_bytes(bytes))
        };
        sums.into_iter().filter_map(share).sum()
    })
}

async fn of_cluster(call: &Call) -> Result<ClusterSpace> {
    let read = call.read(|view| {
        let sums = [
            view.totals(|container| Total::Garbage { container })?,
            view.totals(|container| Total::Pinned { container })?,
            view.totals(|container| Total::Referenced { container })?,
        ];
        Ok((view.usage(&Node::Root)?, sums))
    });
    let (usage, sums) = read.await?;
    let ([garbage, snapshots, files], seen) =
        (shares(&containers::all(call).await?, sums), call.seen());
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
