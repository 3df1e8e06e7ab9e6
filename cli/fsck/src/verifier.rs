//! Asks the datanodes for blocks.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::Result;
use futures::{StreamExt, stream};
use ozone_client::data::BlockError;
use ozone_client::data::ContainerReplica;
use ozone_common::rate::RateLimit;
use ozone_model::{Redundancy, UnitIndex};
use ozone_proto::fsck::{
    Block, BlockCheck, BlockState, MAX_ITEMS, MAX_VERIFIED_BLOCKS, MAX_VERIFIED_BYTES,
};
use tokio::sync::Mutex;

use crate::cluster::Cluster;
use crate::parity::inconsistent_stripes;
use crate::verdict::{Answer, Need, Verdict, block_offset, judge, stored_range};

/// Replicas that are asked at the same time.
pub(crate) const CONCURRENCY: usize = 32;
/// Entries at which the cache of verified lengths is emptied.
const MAX_CACHED: usize = 500_000;

/// Damage that a datanode has found for this check.
#[derive(Clone, prost::Message)]
pub(crate) struct Damage {
    #[prost(message, required, tag = "1")]
    pub(crate) block: Block,
    /// The first affected byte of the block.
    #[prost(uint64, tag = "2")]
    pub(crate) offset: u64,
    #[prost(string, tag = "3")]
    pub(crate) fault: String,
}

/// The blocks to check in one container: local id → the length to verify.
type Wanted = BTreeMap<u64, u64>;

pub(crate) struct Verifier<'a> {
    cluster: &'a Cluster,
    bandwidth: RateLimit,
    /// By block and datanode. Spares the disks when files share a block, and when a suspect is checked again.
    verified_lengths: Mutex<HashMap<(Block, String), u64>>,
    damage: Mutex<Vec<Damage>>,
    /// The offsets in the units of the stripes with wrong parity. A later check does not read them again.
    inconsistent: Mutex<HashMap<Block, BTreeSet<u64>>>,
}

impl<'a> Verifier<'a> {
    pub(crate) fn new(cluster: &'a Cluster, bandwidth: u64) -> Self {
        Self {
            cluster,
            bandwidth: RateLimit::new(bandwidth),
            verified_lengths: Mutex::default(),
            damage: Mutex::default(),
            inconsistent: Mutex::default(),
        }
    }

    /// Returns the damage that was found since the last call.
    pub(crate) fn take_damage(&mut self) -> Vec<Damage> {
        std::mem::take(self.damage.get_mut())
    }

    /// Returns a verdict for each need, in order, from the current locations.
    pub(crate) async fn check(&self, needs: &[Need]) -> Result<Vec<Verdict>> {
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
            let Some(container) = containers.get(id) else {
                continue;
            };
            for replica in &container.replicas {
                calls.push(async move {
                    (
                        replica,
                        self.ask(replica, container.redundancy, blocks).await,
                    )
                });
            }
        }
        let mut replies: HashMap<u64, Vec<_>> = HashMap::new();
        let mut calls = stream::iter(calls).buffer_unordered(CONCURRENCY);
        while let Some(reply) = calls.next().await {
            replies.entry(reply.0.container()).or_default().push(reply);
        }
        let mut inconsistent = self.inconsistent.lock().await;
        for (&container, replies) in &replies {
            if let Some(scheme) = containers
                .get(&container)
                .and_then(|it| it.redundancy.scheme())
            {
                let answers = Vec::from_iter(replies.iter().flat_map(|(_, reply)| reply));
                for (local, offset) in inconsistent_stripes(scheme, &answers) {
                    inconsistent
                        .entry(Block { container, local })
                        .or_default()
                        .insert(offset);
                }
            }
        }
        let verdict = |need: &Need| {
            let id = &need.block.container;
            let redundancy = containers.get(id).map(|it| it.redundancy);
            let mut verdict = judge(need, redundancy, replies.get(id).map_or(&[], Vec::as_slice));
            if let Some((redundancy, offsets)) = redundancy.zip(inconsistent.get(&need.block))
                && let Some(end) = need.end
                && let Some(at) = offsets
                    .range(stored_range(redundancy, need.start..end))
                    .next()
            {
                verdict.discount_parity(block_offset(redundancy, *at));
            }
            verdict
        };
        Ok(needs.iter().map(verdict).collect())
    }

    async fn ask(
        &self,
        replica: &ContainerReplica,
        redundancy: Redundancy,
        wanted: &Wanted,
    ) -> Result<Answer, BlockError> {
        let (mut states, mut unit) = (BTreeMap::new(), None);
        let shallow = wanted.keys().map(|&local| BlockCheck {
            local,
            ..BlockCheck::default()
        });
        for checks in Vec::from_iter(shallow).chunks(MAX_ITEMS) {
            let locals = checks.iter().map(|check| check.local);
            let reply = replica.check_blocks(checks).await?;
            unit = UnitIndex::new(reply.unit.cast_unsigned());
            states.extend(locals.zip(reply.blocks));
        }
        let (container, uuid) = (replica.container(), replica.datanode().uuid_text());
        let key = |local| (Block { container, local }, uuid.clone());
        let ranges: Vec<_> = {
            let verified = self.verified_lengths.lock().await;
            let range = |((&local, &length), state): ((&u64, &u64), &BlockState)| BlockCheck {
                local,
                verify_from: verified.get(&key(local)).copied().unwrap_or(0),
                verify_to: stored_range(redundancy, 0..length).end.min(state.committed),
            };
            wanted.iter().zip(states.values()).map(range).collect()
        };
        for checks in batches(ranges) {
            let bytes = checks.iter().map(BlockCheck::verified_bytes).sum();
            self.bandwidth.acquire(bytes).await;
            for (check, mut state) in checks
                .iter()
                .zip(replica.check_blocks(&checks).await?.blocks)
            {
                let key = key(check.local);
                if state.newly_damaged {
                    self.damage.lock().await.push(Damage {
                        block: key.0,
                        offset: block_offset(redundancy, state.intact),
                        fault: format!("{replica}: {}", state.fault()),
                    });
                }
                let mut verified = self.verified_lengths.lock().await;
                if verified.len() == MAX_CACHED {
                    verified.clear();
                }
                // The repair of a gap verifies all bytes after it.
                verified.insert(key, check.verify_to);
                state
                    .folds
                    .extend(states.remove(&check.local).unwrap_or_default().folds);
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
                .blocks
                .pop()
                .unwrap_or_default()
                .dead;
        }
        Ok(Answer { unit, states })
    }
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
