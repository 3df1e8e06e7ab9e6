//! StatFs: the capacity and free space of the cluster, or of a quota.

use ozone_model::Redundancy;
use ozone_proto::namespace::{DiskSpace, StatFsRequest, StatFsResponse, Urgency};
use ozone_tables::SparseBlockKey;

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::state::content::block_usage;
use crate::state::namespace;
use crate::state::target::Target;
use crate::state::usage::limits as quotas;
use crate::tables;

impl Operation for StatFsRequest {
    type Reply = StatFsResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        ..Verb::leader(Access::Authenticated, RowBound::Few)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        if let Some(dir) = &self.dir {
            targets.need(Right::Name, Target::ObjectId(dir.bucket_id));
            targets.need(Right::Name, Target::ObjectId(dir.parent_id));
        }
    }
}

impl LeaderOperation for StatFsRequest {
    /// Divides the raw space by the replication factor of the request's bucket.
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader;
        let mut raw = leader.blocks.stat_fs().await?;
        if self.out_of_space {
            leader.space_pressure.raise_if_plausible(&raw, leader.now());
        }
        let dir = *namespace::dir_of(self.dir.as_ref())?;
        let (limits, garbage) = leader
            .read(move |rows| Ok((quotas::above(rows, &dir)?, block_usage::totals(rows)?)))
            .await?;
        // Without orphans: a call that this refuses could not wait for the report of their close.
        let limited = limits.iter().filter(|(quota, ..)| quota.space.is_some());
        let room = limited
            .map(|(quota, used, _)| quota.free(used.amount()).space)
            .min();
        let limits = || {
            limits
                .iter()
                .map(|(quota, used, orphans)| (quota, used.amount() + *orphans))
                .map(|(quota, used)| (quota, used, quota.free(used)))
        };
        let spaces =
            limits().filter_map(|(quota, used, free)| Some((free.space, quota.space?, used.space)));
        let (tightest, disks_available) = (spaces.min(), raw.available);
        if let Some((free, limit, used)) = tightest {
            (raw.capacity, raw.used, raw.available) = (limit, used, raw.available.min(free));
        }
        let names = limits()
            .filter_map(|(quota, used, free)| quota.names.map(|_| (free.names, used.names)));
        let names = names.min();
        let replication = leader.bucket_replication(dir).await?;
        let redundancy = replication.map_or(leader.default_replication, |it| {
            Redundancy::of_row(Some(it))
        });
        let usable = |bytes| redundancy.usable_bytes(bytes);
        let free = leader.default_replication.usable_bytes(disks_available);
        let is_last_resort = leader
            .space_pressure
            .is_last_resort(&garbage, free, leader.now())
            && leader
                .read(|rows| {
                    tables::SPARSE_BLOCK.any(rows, &SparseBlockKey::in_queue(Urgency::Later))
                })
                .await?;
        Ok(StatFsResponse {
            capacity: usable(raw.capacity),
            used: usable(raw.used),
            available: usable(raw.available),
            files: names.map_or(raw.files, |(_, used)| used),
            files_free: names.map(|(free, _)| free),
            disks: Some(DiskSpace {
                available: usable(disks_available),
                reclaimable: leader.space_pressure.reclaimable(&garbage, is_last_resort),
            }),
            quota_available: room.map(usable),
            datanodes: Some(leader.blocks.cluster_size() as u32),
        })
    }
}
