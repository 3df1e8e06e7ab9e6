//! StatFs: the capacity and free space of the cluster, or of a quota.

use ozone_om_schema::SparseBlockKey;
use ozone_proto::namespace::{DiskSpace, StatFsRequest, StatFsResponse, Urgency};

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
    /// Counts in bytes of files with the redundancy and the class of the request's bucket.
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader;
        let dir = *namespace::dir_of(self.dir.as_ref())?;
        let (cluster, default) = (
            leader.blocks.space().await?,
            leader.default_replication.into(),
        );
        let policy = leader.storage_policy(dir).await?;
        let (mut space, usable) = (cluster.usable(policy), |bytes| {
            policy.redundancy.usable_bytes(bytes)
        });
        // Kept files give way to writers. One that has found the disks full waits for that, as for garbage.
        let taken = space.capacity.saturating_sub(space.available);
        let (kept, mut awaited) = (usable(leader.space_pressure.freeable()).min(taken), 0);
        space.available += kept;
        if self.out_of_space {
            // Stranded space serves no writer.
            let seen = StatFsResponse {
                available: policy.redundancy.stored_bytes(space.with_spill),
                ..cluster.raw
            };
            leader
                .space_pressure
                .raise_if_plausible(&seen, leader.now());
            awaited = usable(leader.space_pressure.claim_kept(&seen));
        } else {
            space.with_spill += kept;
        }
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
        if let Some((free, limit, used)) = spaces.min() {
            (space.capacity, space.used) = (usable(limit), usable(used));
            space.available = space.available.min(usable(free));
        }
        let names = limits()
            .filter_map(|(quota, used, free)| quota.names.map(|_| (free.names, used.names)));
        let names = names.min();
        let free = cluster.usable(default).with_spill;
        let is_last_resort = leader
            .space_pressure
            .is_last_resort(&garbage, free, leader.now())
            && leader
                .read(|rows| {
                    tables::SPARSE_BLOCK.any(rows, &SparseBlockKey::in_queue(Urgency::Later))
                })
                .await?;
        Ok(StatFsResponse {
            capacity: space.capacity,
            used: space.used,
            available: space.available,
            files: names.map_or(0, |(_, used)| used),
            files_free: names.map(|(free, _)| free),
            disks: Some(DiskSpace {
                available: space.with_spill,
                reclaimable: leader.space_pressure.reclaimable(&garbage, is_last_resort) + awaited,
            }),
            quota_available: room.map(usable),
            datanodes: Some(leader.blocks.cluster_size() as u32),
        })
    }
}
