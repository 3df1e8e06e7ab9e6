//! Asks the datanodes for blocks, and counts the good replicas of each.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use anyhow::Result;
use futures::{StreamExt, stream};
use ozone_client::data::BlockError;
use ozone_client::data::ContainerReplica;
use ozone_common::rate::RateLimit;
use ozone_proto::fsck::{
    Block, BlockCheck, BlockState, MAX_ITEMS, MAX_VERIFIED_BLOCKS, MAX_VERIFIED_BYTES,
};
use ozone_proto::hdds::NodeOperationalState;
use ozone_proto::hdds::datanode::Result as Code;
use tokio::sync::Mutex;

use super::cluster::{Cluster, Container};

/// Replicas that are asked at the same time.
pub(super) const CONCURRENCY: usize = 32;
/// Entries at which the cache of verified lengths is emptied.
const MAX_CACHED: usize = 500_000;

/// The bytes that a good replica has. A datanode serves nothing after a gap, so all before `end` must be
/// intact or trimmed.
#[derive(Clone, Copy)]
pub(super) struct Need {
    pub(super) block: Block,
    /// No byte from here to `end` may be trimmed.
    pub(super) start: u64,
    /// `None` for all bytes that the replica has committed.
    pub(super) end: Option<u64>,
    pub(super) bcsid: u64,
    /// Whether their checksums must be verified.
    pub(super) deep: bool,
}

/// The state of the replicas for one [`Need`].
#[derive(Clone, Default)]
pub(super) struct Verdict {
    /// Good replicas, except those on decommissioned datanodes.
    pub(super) replicas: usize,
    pub(super) expected_replicas: usize,
    pub(super) is_readable: bool,
    /// Whether a datanode has refused the check itself.
    pub(super) is_refused: bool,
    /// The offset of a needed byte that a replica has trimmed.
    pub(super) trimmed_at: Option<u64>,
    /// One for each replica that does not count.
    pub(super) faults: Vec<String>,
}

/// Damage that a datanode has found for this check.
pub(super) struct Damage {
    pub(super) block: Block,
    pub(super) offset: u64,
    pub(super) fault: String,
}

impl Verdict {
    pub(super) fn is_whole(&self) -> bool {
        self.is_readable && self.replicas >= self.expected_replicas
    }

    fn count(&mut self, need: &Need, replica: &ContainerReplica, state: &BlockState) {
        if let Some(at) = need
            .end
            .and_then(|end| first_dead(&state.dead, need.start..end))
        {
            self.trimmed_at = Some(at);
            self.faults
                .push(format!("{replica}: the bytes at offset {at} are trimmed"));
            return;
        }
        let has_bytes = need
            .end
            .map_or(state.fault.is_none(), |end| end <= state.intact);
        let is_good = has_bytes && state.bcsid >= need.bcsid;
        self.is_readable |= is_good;
        if !is_good {
            let fault = state.fault.clone().unwrap_or_else(|| {
                format!(
                    "has only {} bytes, up to commit {}",
                    state.committed, state.bcsid
                )
            });
            self.faults.push(format!("{replica}: {fault}"));
        } else if replica.datanode().persisted_op_state() == NodeOperationalState::Decommissioned {
            self.faults.push(format!("{replica}: decommissioned"));
        } else {
            self.replicas += 1;
        }
    }

    fn count_failure(&mut self, error: &BlockError) {
        self.is_refused |= matches!(
            error,
            BlockError::Datanode {
                result: Code::UnsupportedRequest | Code::BlockTokenVerificationFailed,
                ..
            }
        );
        self.faults.push(error.to_string());
    }
}

/// Returns the first dead offset in `range`. `bounds` has the start and the end of each dead range, in order.
fn first_dead(bounds: &[u64], range: Range<u64>) -> Option<u64> {
    let (dead, _) = bounds.as_chunks::<2>();
    let [start, _] = dead.get(dead.partition_point(|[_, end]| *end <= range.start))?;
    Some(range.start.max(*start)).filter(|at| *at < range.end)
}

/// The blocks to check in one container: local id → the length to verify.
type Wanted = BTreeMap<u64, u64>;
/// By local id.
type States = BTreeMap<u64, BlockState>;

pub(super) struct Verifier<'a> {
    cluster: &'a Cluster,
    bandwidth: RateLimit,
    /// By block and datanode. Spares the disks when files share a block, and when a suspect is checked again.
    verified_lengths: Mutex<HashMap<(Block, String), u64>>,
    damage: Mutex<Vec<Damage>>,
}

impl<'a> Verifier<'a> {
    pub(super) fn new(cluster: &'a Cluster, bandwidth: u64) -> Self {
        Self {
            cluster,
            bandwidth: RateLimit::new(bandwidth),
            verified_lengths: Mutex::default(),
            damage: Mutex::default(),
        }
    }

    /// Returns the damage that was found since the last call.
    pub(super) fn take_damage(&mut self) -> Vec<Damage> {
        std::mem::take(self.damage.get_mut())
    }

    /// Returns a verdict for each need, in order, from the current locations.
    pub(super) async fn check(&self, needs: &[Need]) -> Result<Vec<Verdict>> {
        let mut wanted: BTreeMap<u64, Wanted> = BTreeMap::new();
        for need in needs {
            let blocks = wanted.entry(need.block.container).or_default();
            let length = blocks.entry(need.block.local).or_default();
            if need.deep {
                *length = need.end.unwrap_or(u64::MAX).max(*length);
            }
        }
        let containers = self
            .cluster
            .locate(&wanted.keys().copied().collect())
            .await?;
        let mut calls = Vec::new();
        for (id, blocks) in &wanted {
            for replica in containers.get(id).into_iter().flat_map(|it| &it.replicas) {
                calls.push(async move { (replica, self.ask(replica, blocks).await) });
            }
        }
        let mut replies: HashMap<u64, Vec<_>> = HashMap::new();
        let mut calls = stream::iter(calls).buffer_unordered(CONCURRENCY);
        while let Some(reply) = calls.next().await {
            replies.entry(reply.0.container()).or_default().push(reply);
        }
        let verdict = |need: &Need| {
            let id = &need.block.container;
            judge(
                need,
                containers.get(id),
                replies.get(id).map_or(&[], Vec::as_slice),
            )
        };
        Ok(needs.iter().map(verdict).collect())
    }

    async fn ask(&self, replica: &ContainerReplica, wanted: &Wanted) -> Result<States, BlockError> {
        let mut states = States::new();
        let shallow = wanted.keys().map(|&local| BlockCheck {
            local,
            ..BlockCheck::default()
        });
        for checks in Vec::from_iter(shallow).chunks(MAX_ITEMS) {
            let locals = checks.iter().map(|check| check.local);
            states.extend(locals.zip(replica.check_blocks(checks).await?));
        }
        let (container, uuid) = (replica.container(), replica.datanode().uuid_text());
        let key = |local| (Block { container, local }, uuid.clone());
        let ranges: Vec<_> = {
            let verified = self.verified_lengths.lock().await;
            let range = |((&local, &length), state): ((&u64, &u64), &BlockState)| BlockCheck {
                local,
                verify_from: verified.get(&key(local)).copied().unwrap_or(0),
                verify_to: length.min(state.committed),
            };
            wanted.iter().zip(states.values()).map(range).collect()
        };
        for checks in batches(ranges) {
            let bytes = checks.iter().map(BlockCheck::verified_bytes).sum();
            self.bandwidth.acquire(bytes).await;
            for (check, state) in checks.iter().zip(replica.check_blocks(&checks).await?) {
                let key = key(check.local);
                if state.newly_damaged {
                    self.damage.lock().await.push(Damage {
                        block: key.0,
                        offset: state.intact,
                        fault: format!("{replica}: {}", state.fault()),
                    });
                }
                let mut verified = self.verified_lengths.lock().await;
                if verified.len() == MAX_CACHED {
                    verified.clear();
                }
                // The repair of a gap verifies all bytes after it.
                verified.insert(key, check.verify_to);
                states.insert(check.local, state);
            }
        }
        for (&local, state) in states.iter_mut().filter(|(_, state)| state.more_dead) {
            let alone = [BlockCheck {
                local,
                ..BlockCheck::default()
            }];
            state.dead = replica
                .check_blocks(&alone)
                .await?
                .pop()
                .unwrap_or_default()
                .dead;
        }
        Ok(states)
    }
}

fn judge(
    need: &Need,
    container: Option<&Container>,
    replies: &[(&ContainerReplica, Result<States, BlockError>)],
) -> Verdict {
    let mut verdict = Verdict {
        expected_replicas: container.map_or(0, |it| it.redundancy.nodes()),
        ..Verdict::default()
    };
    for (replica, reply) in replies {
        match reply {
            Ok(states) => verdict.count(need, replica, &states[&need.block.local]),
            Err(error) => verdict.count_failure(error),
        }
    }
    if container.is_none() {
        verdict
            .faults
            .push("SCM does not know the container".to_owned());
    } else if replies.len() < verdict.expected_replicas {
        let known = replies.len();
        verdict
            .faults
            .push(format!("replicas that SCM knows: {known}"));
    }
    verdict.faults.sort();
    verdict
}

/// Splits and groups ranges into requests that a datanode accepts. Drops empty ones.
fn batches(ranges: Vec<BlockCheck>) -> Vec<Vec<BlockCheck>> {
    let (mut batches, mut batch, mut room) = (Vec::new(), Vec::new(), MAX_VERIFIED_BYTES);
    for mut rest in ranges {
        while rest.verified_bytes() > 0 {
            let bytes = rest.verified_bytes().min(room);
            let verify_to = rest.verify_from + bytes;
            batch.push(BlockCheck { verify_to, ..rest });
            rest.verify_from = verify_to;
            room -= bytes;
            if room == 0 || batch.len() == MAX_VERIFIED_BLOCKS {
                batches.push(std::mem::take(&mut batch));
                room = MAX_VERIFIED_BYTES;
            }
        }
    }
    batches.extend((!batch.is_empty()).then_some(batch));
    batches
}

#[cfg(test)]
mod tests {
    use super::first_dead;

    #[test]
    fn a_range_that_only_touches_dead_ranges_is_alive() {
        let found = [0..10, 20..30, 40..50, 0..11, 19..21, 20..50]
            .map(|range| first_dead(&[10, 20, 30, 40], range));
        assert_eq!(found, [None, None, None, Some(10), Some(19), Some(30)]);
    }
}
