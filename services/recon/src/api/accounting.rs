//! Where the space goes: for the cluster and its disks, for a path, or for a user (docs/operations/monitoring.md).

use std::time::Duration;

use ozone_model::Redundancy;
use ozone_proto::namespace::Usage;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::replies::accounting::{
    Accounting, ClusterSpace, Content, DatanodeSpace, DiskSpace, PartSpace, UsedSpace,
};
use super::{ApiError, Call, Result, cluster, containers};
use crate::cluster::{Datanode, Storage};
use crate::namespace_copy::{Node, Total};

/// How long the result of a scan is reused, for each container that it has read.
const REUSE_PER_CONTAINER: Duration = Duration::from_micros(500);

/// The last result of [`shares`] with its expiry, so that polls cost SCM the same in a cluster of any size.
#[derive(Default)]
pub(crate) struct RecentShares(Mutex<Option<([u64; 3], Instant)>>);

impl RecentShares {
    async fn get(&self, scan: impl Future<Output = Result<([u64; 3], u32)>>) -> Result<[u64; 3]> {
        let mut last = self.0.lock().await;
        if let Some((shares, _)) = last.filter(|(_, until)| Instant::now() < *until) {
            return Ok(shares);
        }
        let (shares, containers) = scan.await?;
        *last = Some((shares, Instant::now() + REUSE_PER_CONTAINER * containers));
        Ok(shares)
    }
}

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
/// Also returns the number of containers.
async fn shares(call: &Call) -> Result<([u64; 3], u32)> {
    let (mut shares, mut after, mut count) = ([0; 3], 0, 0);
    loop {
        let page = containers::page_after(call, after).await?;
        let Some(last) = page.keys().next_back() else {
            return Ok((shares, count));
        };
        count += page.len() as u32;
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
    let ([garbage, snapshots, files], seen) =
        (call.app.shares.get(shares(call)).await?, call.seen());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_long_scan_is_reused() {
        let recent = RecentShares::default();
        for (bytes, containers, expected) in [(1, 0, 1), (2, u32::MAX, 2), (3, 0, 2)] {
            let shares = recent.get(async { Ok(([bytes; 3], containers)) }).await;
            assert_eq!(shares.ok(), Some([expected; 3]));
        }
    }
}
