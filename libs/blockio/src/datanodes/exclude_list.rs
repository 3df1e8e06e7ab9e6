//! The exclude list: datanodes, pipelines and containers that failed recently and are tried last. Entries expire, so
//! that repaired ones are used again.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use ozone_proto::hdds::{ExcludeListProto, PipelineId};
use ozone_rpc::liveness::Liveness;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::location::LocatedBlock;

/// Shared by all readers and writers of a client.
#[derive(Debug)]
pub struct ExcludeList {
    ttl: Duration,
    lists: Mutex<Lists>,
}

#[derive(Debug, Default)]
struct Lists {
    datanodes: HashMap<String, Instant>,
    pipelines: HashMap<String, Instant>,
    containers: HashMap<u64, Instant>,
    /// Datanodes that have replied late at least once.
    late: HashMap<String, Arc<Liveness>>,
    /// The address of each datanode in its latest allocated block.
    addresses: HashMap<String, Arc<str>>,
}

impl Lists {
    fn has_datanode(&self, uuid: &str) -> bool {
        let late = self.late.get(uuid);
        late.is_some_and(|liveness| liveness.is_unresponsive())
            || is_unexpired(self.datanodes.get(uuid))
    }
}

impl ExcludeList {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self {
            ttl,
            lists: Mutex::default(),
        }
    }

    pub(crate) fn add_datanode(&self, uuid: &str) {
        let until = Instant::now() + self.ttl;
        self.lists.lock().datanodes.insert(uuid.to_owned(), until);
    }

    /// Excludes a datanode whenever it fails its liveness probe.
    pub(crate) fn add_datanode_while_stalled(&self, uuid: &str, liveness: Arc<Liveness>) {
        self.lists.lock().late.insert(uuid.to_owned(), liveness);
    }

    pub(crate) fn add_pipeline(&self, id: &str) {
        let until = Instant::now() + self.ttl;
        self.lists.lock().pipelines.insert(id.to_owned(), until);
    }

    pub(crate) fn add_container(&self, id: u64) {
        let until = Instant::now() + self.ttl;
        self.lists.lock().containers.insert(id, until);
    }

    /// Clears a datanode's failure. It stays excluded while it is stalled.
    pub(crate) fn remove_datanode(&self, uuid: &str) {
        let mut lists = self.lists.lock();
        if !lists.datanodes.is_empty() {
            lists.datanodes.remove(uuid);
        }
    }

    pub(crate) fn has_datanode(&self, uuid: &str) -> bool {
        self.lists.lock().has_datanode(uuid)
    }

    /// Returns when the datanode's last failure expires.
    pub(crate) fn expiry_of(&self, uuid: &str) -> Option<Instant> {
        self.lists.lock().datanodes.get(uuid).copied()
    }

    /// Records the addresses in a newly allocated block. Clears the failures of a datanode that has moved.
    pub fn update_addresses(&self, location: &LocatedBlock) {
        let mut lists = self.lists.lock();
        for member in &location.members {
            let old = lists
                .addresses
                .insert(member.uuid.clone(), member.address.clone());
            if old.is_some_and(|old| old != member.address) {
                lists.datanodes.remove(&member.uuid);
                lists.late.remove(&member.uuid);
            }
        }
    }

    /// Whether a member has moved since the block was allocated.
    pub fn is_outdated(&self, location: &LocatedBlock) -> bool {
        let lists = self.lists.lock();
        location.members.iter().any(|member| {
            lists
                .addresses
                .get(&member.uuid)
                .is_some_and(|latest| *latest != member.address)
        })
    }

    /// Whether a write to the block is likely to fail or to be under-replicated.
    pub fn has(&self, location: &LocatedBlock) -> bool {
        self.has_pipeline(location) || self.has_member(location)
    }

    /// Whether the block's container or pipeline is excluded, regardless of its datanodes.
    pub fn has_pipeline(&self, location: &LocatedBlock) -> bool {
        let lists = self.lists.lock();
        is_unexpired(lists.containers.get(&location.container))
            || is_unexpired(lists.pipelines.get(&location.pipeline))
    }

    fn has_member(&self, location: &LocatedBlock) -> bool {
        let lists = self.lists.lock();
        let mut members = location.members.iter();
        members.any(|member| lists.has_datanode(&member.uuid))
    }

    /// Returns the list for an allocation request, or `None` if it is empty.
    pub fn list(&self) -> Option<ExcludeListProto> {
        let mut lists = self.lists.lock();
        let mut datanodes = current(&mut lists.datanodes);
        let silent = lists.late.iter().filter(|(_, late)| late.is_unresponsive());
        datanodes.extend(silent.map(|(uuid, _)| uuid.clone()));
        let list = ExcludeListProto {
            datanodes,
            container_ids: current(&mut lists.containers)
                .into_iter()
                .map(|id| id as i64)
                .collect(),
            pipeline_ids: current(&mut lists.pipelines)
                .into_iter()
                .map(|id| PipelineId {
                    id: Some(id),
                    uuid128: None,
                })
                .collect(),
        };
        (list != ExcludeListProto::default()).then_some(list)
    }
}

fn is_unexpired(until: Option<&Instant>) -> bool {
    until.is_some_and(|until| *until > Instant::now())
}

fn current<K: Clone + Eq + Hash>(list: &mut HashMap<K, Instant>) -> Vec<K> {
    list.retain(|_, until| is_unexpired(Some(until)));
    list.keys().cloned().collect()
}
