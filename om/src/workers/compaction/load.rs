//! Decides how many copies run at once, and where the next one goes. This module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_proto::namespace::BlockLocation;

/// One copy gathers its data while the other writes.
const COPIES_PER_DATANODE: usize = 2;
/// A container has one disk on each of its datanodes, so further copies would only queue there.
const COPIES_PER_CONTAINER: usize = 2;
/// Bounds the tasks and sessions of the OM.
const MAX_COPIES: usize = 4096;
/// While space is short, copies should rarely share the reserve of a disk.
const DATANODES_PER_SHORT_COPY: usize = 8;
/// The free bytes of the cluster for each copy: twice the three replicas of a new block.
const SPACE_PER_COPY: u64 = 96 << 20;
/// Pacing: a datanode may be this far ahead of its rate. Otherwise the members of a stripe would rarely be due together.
const BURST: Duration = Duration::from_secs(1);
/// Pacing: for this long after a failed copy, its pipeline is the last resort.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

/// Returns the number of copies that may run in a cluster with so many `available` bytes. It is at least 1.
pub(super) fn copy_limit(datanodes: usize, available: u64, is_space_short: bool) -> usize {
    let by_size = if is_space_short {
        datanodes / DATANODES_PER_SHORT_COPY
    } else {
        datanodes.saturating_mul(COPIES_PER_DATANODE)
    };
    let by_space = usize::try_from(available / SPACE_PER_COPY).unwrap_or(usize::MAX);
    by_size.min(by_space).clamp(1, MAX_COPIES)
}

/// The running copies and their recent effects. All times are monotonic.
#[derive(Default)]
pub(super) struct Load {
    /// By container. No value is zero.
    copies: BTreeMap<u64, usize>,
    /// The time by which each datanode has paid for its writes, by UUID.
    paid_at: BTreeMap<String, Duration>,
    /// The end of the pause of each pipeline with a failed copy.
    failed: BTreeMap<String, Duration>,
}

fn members(block: &BlockLocation) -> impl Iterator<Item = String> {
    let all = block.pipeline.iter().flat_map(|it| &it.members);
    all.map(|it| it.uuid_text())
}

fn pipeline(block: &BlockLocation) -> String {
    block.pipeline.iter().map(|it| it.id.text()).collect()
}

impl Load {
    /// Forgets the debts and failures that have expired. Returns whether all blocks are equally good then.
    pub(super) fn expire(&mut self, now: Duration) -> bool {
        self.paid_at.retain(|_, at| *at > now);
        self.failed.retain(|_, until| *until > now);
        self.copies.is_empty() && self.paid_at.is_empty() && self.failed.is_empty()
    }

    /// Counts a copy into the least busy of the `offered` blocks, and returns that block, or `None` if all are too busy.
    /// `cost` is the time that the copy takes on each member at the configured rate, if that applies.
    pub(super) fn begin(
        &mut self,
        mut offered: Vec<BlockLocation>,
        cost: Option<Duration>,
        now: Duration,
    ) -> Option<BlockLocation> {
        let is_sound = |block: &BlockLocation| !self.failed.contains_key(&pipeline(block));
        if offered.iter().any(is_sound) {
            offered.retain(is_sound);
        }
        let copies = |it: &BlockLocation| self.copies.get(&it.container).copied().unwrap_or(0);
        let is_due = |uuid: String| self.paid_at.get(&uuid).is_none_or(|at| *at <= now + BURST);
        offered.retain(|it| {
            copies(it) < COPIES_PER_CONTAINER && (cost.is_none() || members(it).all(is_due))
        });
        let block = offered.into_iter().min_by_key(copies)?;
        *self.copies.entry(block.container).or_default() += 1;
        if let Some(cost) = cost {
            for uuid in members(&block) {
                let paid_at = self.paid_at.entry(uuid).or_default();
                *paid_at = now.max(*paid_at) + cost;
            }
        }
        Some(block)
    }

    /// Whether the block's container has no copy, and its pipeline no recent failure.
    pub(super) fn is_unused(&self, block: &BlockLocation) -> bool {
        !self.copies.contains_key(&block.container) && !self.failed.contains_key(&pipeline(block))
    }

    pub(super) fn end(&mut self, block: &BlockLocation) {
        match self.copies.get_mut(&block.container) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.copies.remove(&block.container)),
        }
    }

    pub(super) fn record_failure(&mut self, block: &BlockLocation, now: Duration) {
        self.failed.insert(pipeline(block), now + FAILURE_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::hdds::{DatanodeDetailsProto, Pipeline, PipelineId};

    use super::*;

    const START: Duration = Duration::ZERO;

    /// A block of the container `n`, which is on the datanodes `n` and `n + 1`.
    fn block(n: u64) -> BlockLocation {
        let member = |n: u64| DatanodeDetailsProto {
            uuid: Some(n.to_string()),
            ..Default::default()
        };
        let pipeline = Pipeline {
            id: PipelineId {
                id: Some(n.to_string()),
                uuid128: None,
            },
            members: vec![member(n), member(n + 1)],
            ..Default::default()
        };
        BlockLocation {
            container: n,
            pipeline: Some(pipeline),
            ..Default::default()
        }
    }

    /// Begins all copies that the containers 1 to 3 take, and returns their containers.
    fn fill(load: &mut Load, cost: Option<Duration>, now: Duration) -> Vec<u64> {
        load.expire(now);
        let begun = std::iter::from_fn(|| load.begin([1, 2, 3].map(block).into(), cost, now));
        begun.map(|it| it.container).collect()
    }

    #[test]
    fn copies_spread_over_containers_and_pass_those_that_are_stuck() {
        let mut load = Load::default();
        assert_eq!(fill(&mut load, None, START), [1, 2, 3, 1, 2, 3]);
        load.end(&block(3));
        assert_eq!(fill(&mut load, None, START), [3]);
    }

    #[test]
    fn the_rate_holds_for_each_datanode_and_not_for_requests() {
        let (mut load, cost) = (Load::default(), BURST * 10);
        assert_eq!(fill(&mut load, Some(cost), START), [1, 3]);
        assert!(fill(&mut load, Some(cost), cost / 2).is_empty());
        assert_eq!(fill(&mut load, Some(cost), cost), [2]);
        assert_eq!(fill(&mut load, None, cost), [1, 2, 3]);
    }

    #[test]
    fn a_failed_pipeline_is_the_last_resort_for_a_while() {
        let mut load = Load::default();
        load.record_failure(&block(1), START);
        assert_eq!(fill(&mut load, None, START), [2, 3, 2, 3]);
        assert!(load.begin(vec![block(1)], None, START).is_some());
        assert_eq!(fill(&mut load, None, FAILURE_PAUSE), [1]);
    }

    #[test]
    fn the_number_of_copies_follows_the_datanodes_and_their_free_space() {
        assert_eq!(copy_limit(9, u64::MAX, false), 18);
        assert_eq!(copy_limit(100_000, u64::MAX, false), MAX_COPIES);
        assert_eq!(copy_limit(9, u64::MAX, true), 1);
        assert_eq!(copy_limit(1000, u64::MAX, true), 125);
        assert_eq!(copy_limit(1000, 0, false), 1);
    }
}
