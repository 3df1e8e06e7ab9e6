//! The disks behind containers, and which of them the streams of this client use (docs/design/data-path.md).
//!
//! All of it is advice. An outdated entry costs speed, and never affects a result.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto as Request, DiskLoad, EchoRequestProto, Type,
};
use tokio::time::Instant;

use super::Datanodes;
use crate::location::{LocatedBlock, Member};

/// Pacing: a load, a claim or a demand counts for this long. A running stream renews them each second.
const VALIDITY: Duration = Duration::from_secs(3);
/// Pacing: the disks of a container are remembered for this long.
const PLACEMENT_VALIDITY: Duration = Duration::from_secs(60);
/// Deadline: without an answer in this time, a disk does not count as busy.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// From this utilization on, a disk limits the rate of its streams, and new containers avoid it.
pub const BUSY_PERCENT: u32 = 75;

#[derive(Debug)]
struct Placement {
    asked: Instant,
    /// The time of the latest answer of all live members, and its loads by datanode.
    answer: Option<(Instant, HashMap<String, DiskLoad>)>,
}

/// An open block that has one disk of a datanode to itself.
#[derive(Debug)]
struct Claim {
    container: u64,
    local: u64,
    /// `None` until the datanode has created the container.
    disk: Option<String>,
    renewed: Instant,
}

#[derive(Debug, Default)]
struct Node {
    disks: usize,
    claims: Vec<Claim>,
}

/// The needs of one stream.
#[derive(Debug)]
pub(crate) struct Demand {
    /// The bytes in flight that keep up its rate.
    pub(crate) bytes: usize,
    pub(crate) is_disk_bound: bool,
    pub(crate) renewed: Instant,
}

/// This type does no I/O.
#[derive(Debug, Default)]
pub(crate) struct DiskTable {
    containers: HashMap<u64, Placement>,
    nodes: HashMap<String, Node>,
    demands: HashMap<u64, Demand>,
    /// The sum of the valid demands in bytes, and the time at which the first of them expires.
    total_demand: Option<(usize, Instant)>,
    last_stream: u64,
}

impl DiskTable {
    fn answer(&self, block: &LocatedBlock) -> Option<&(Instant, HashMap<String, DiskLoad>)> {
        self.containers.get(&block.container)?.answer.as_ref()
    }

    fn is_placed(&self, block: &LocatedBlock) -> bool {
        self.answer(block)
            .is_some_and(|(_, loads)| loads.values().all(|it| it.storage_id.is_some()))
    }

    /// Returns the claims of other blocks on a member of `block`.
    fn rivals(&self, block: &LocatedBlock, member: &Member) -> impl Iterator<Item = &Claim> {
        let (node, own) = (self.nodes.get(&member.uuid), (block.container, block.local));
        let claims = node.into_iter().flat_map(|it| &it.claims);
        claims.filter(move |it| (it.container, it.local) != own && it.renewed.elapsed() < VALIDITY)
    }

    /// Whether any disk of the block is known to be busy.
    pub(crate) fn is_busy(&self, block: &LocatedBlock) -> bool {
        self.answer(block).is_some_and(|(at, loads)| {
            at.elapsed() < VALIDITY && loads.values().any(|it| it.busy_percent() >= BUSY_PERCENT)
        })
    }

    /// Whether each member may have so many `disks` that no other block has claimed.
    pub(crate) fn has_room(&self, block: &LocatedBlock, disks: usize) -> bool {
        block.members.iter().all(|member| {
            let node = self.nodes.get(&member.uuid);
            node.is_none_or(|it| self.rivals(block, member).count() + disks <= it.disks)
        })
    }

    /// Ranks a block whose disks are known to be unclaimed. The lowest rank is the best: the container exists, and its
    /// datanodes have the fewest claims. A member that was down at the query does not count.
    pub(crate) fn rank(&self, block: &LocatedBlock) -> Option<(bool, usize)> {
        let (loads, mut claims) = (&self.answer(block)?.1, 0);
        for member in &block.members {
            let Some(load) = loads.get(&member.uuid) else {
                continue;
            };
            let disk = &load.storage_id;
            for rival in self.rivals(block, member) {
                if rival.container == block.container || (disk.is_some() && rival.disk == *disk) {
                    return None;
                }
                claims += 1;
            }
        }
        self.has_room(block, 1)
            .then(|| (!self.is_placed(block), claims))
    }

    /// Claims the disks of a block, or renews that claim. Returns false if another block has one of them, and `None`
    /// while they are unknown.
    pub(crate) fn claim(&mut self, block: &LocatedBlock) -> Option<bool> {
        let loads = self.answer(block)?.1.clone();
        self.release(block);
        if self.rank(block).is_none() {
            return Some(false);
        }
        for (node, load) in loads {
            self.nodes.entry(node).or_default().claims.push(Claim {
                container: block.container,
                local: block.local,
                disk: load.storage_id,
                renewed: Instant::now(),
            });
        }
        Some(true)
    }

    pub(crate) fn release(&mut self, block: &LocatedBlock) {
        let own = (block.container, block.local);
        for member in &block.members {
            if let Some(node) = self.nodes.get_mut(&member.uuid) {
                node.claims.retain(|it| {
                    (it.container, it.local) != own && it.renewed.elapsed() < VALIDITY
                });
            }
        }
    }

    /// Returns the id of a new stream.
    pub(crate) fn add_stream(&mut self) -> u64 {
        self.last_stream += 1;
        self.last_stream
    }

    pub(crate) fn set_demand(&mut self, stream: u64, demand: Demand) {
        self.demands.insert(stream, demand);
        self.total_demand = None;
    }

    pub(crate) fn remove_stream(&mut self, stream: u64) {
        self.demands.remove(&stream);
        self.total_demand = None;
    }

    pub(crate) fn demands(&self) -> impl Iterator<Item = &Demand> {
        let now = Instant::now();
        self.demands
            .values()
            .filter(move |it| now - it.renewed < VALIDITY)
    }

    /// A mount asks after each reply, so the sum is kept until a demand changes or expires.
    fn total_demand(&mut self) -> usize {
        let now = Instant::now();
        if let Some((bytes, expiry)) = self.total_demand
            && now < expiry
        {
            return bytes;
        }
        let oldest = self.demands().map(|it| it.renewed).min().unwrap_or(now);
        let bytes: usize = self.demands().map(|it| it.bytes).sum();
        self.total_demand = Some((bytes, oldest + VALIDITY));
        bytes
    }

    /// Returns whether a query is due, and then counts it as sent.
    fn begin_query(&mut self, block: &LocatedBlock, max_age: Option<Duration>) -> bool {
        let max_age = max_age.unwrap_or(match self.is_placed(block) {
            true => PLACEMENT_VALIDITY,
            false => QUERY_TIMEOUT,
        });
        let asked = Instant::now();
        match self.containers.get_mut(&block.container) {
            Some(known) if asked - known.asked < max_age => return false,
            Some(known) => known.asked = asked,
            None => {
                self.containers
                    .retain(|_, it| asked - it.asked < PLACEMENT_VALIDITY);
                self.containers.insert(
                    block.container,
                    Placement {
                        asked,
                        answer: None,
                    },
                );
            }
        }
        true
    }

    fn record(&mut self, container: u64, loads: HashMap<String, DiskLoad>) {
        for (node, load) in &loads {
            self.nodes.entry(node.clone()).or_default().disks = load.disks() as usize;
        }
        if let Some(known) = self.containers.get_mut(&container) {
            known.answer = Some((Instant::now(), loads));
        }
    }
}

impl Datanodes {
    /// Returns the bytes in flight that all streams together need to keep up their rates.
    pub fn write_demand(&self) -> usize {
        self.disks.lock().total_demand()
    }

    /// Returns the indexes of the members that are not excluded, or `None` if they cannot commit the block.
    pub(crate) fn live_quorum(&self, block: &LocatedBlock) -> Option<Vec<usize>> {
        let excluded = &self.exclude_list;
        let is_live = |index: &usize| !excluded.has_datanode(&block.members[*index].uuid);
        let live = Vec::from_iter((0..block.members.len()).filter(is_live));
        (live.len() >= block.quorum() && !excluded.has_pipeline(block)).then_some(live)
    }

    /// Asks the live members for the disks of a block in the background, unless the latest query is younger than `max_age`.
    /// With `None`, the caller needs the disks but not their load.
    pub(crate) fn query_disks(
        self: &Arc<Self>,
        block: &Arc<LocatedBlock>,
        max_age: Option<Duration>,
    ) {
        let Some(live) = self.live_quorum(block) else {
            return;
        };
        if !self.disks.lock().begin_query(block, max_age) {
            return;
        }
        let (this, block) = (self.clone(), block.clone());
        tokio::spawn(async move {
            let loads = join_all(
                live.into_iter()
                    .map(|it| this.disk_load(&block, &block.members[it])),
            );
            if let Ok(loads) = tokio::time::timeout(QUERY_TIMEOUT, loads).await
                && let Some(loads) = loads.into_iter().collect()
            {
                this.disks.lock().record(block.container, loads);
            }
        });
    }

    async fn disk_load(&self, block: &LocatedBlock, member: &Member) -> Option<(String, DiskLoad)> {
        let request = Request {
            cmd_type: Type::Echo.into(),
            container_id: block.container as i64,
            encoded_token: Some(block.token.clone()),
            body: Some(Body::Echo(EchoRequestProto {
                payload: None,
                load_of: Some(block.id(0)),
            })),
            ..Default::default()
        };
        let mut call = self
            .streams
            .start(member, request, self.config.write_timeout);
        match call.next_ok().await.ok()?.body? {
            Reply::Echo(echo) => Some((member.uuid.clone(), echo.load?)),
            _ => None,
        }
    }
}
