//! Connections to datanodes, and their recent failures.

mod call;
pub(crate) mod disks;
mod down;
mod exclude_list;
pub(crate) mod hedge;
pub(crate) mod local;
pub(crate) mod read_load;
mod recent_cells;

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use ozone_proto::monitor::LoadOrigin;
use ozone_rpc::channel::Channels;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Semaphore;

use crate::config::BlockConfig;
use crate::location::Member;
use crate::streams::Streams;
use disks::DiskTable;
use hedge::HedgeBudget;
use local::LocalDatanodes;
use read_load::ReadLoad;
use recent_cells::RecentCells;

pub use exclude_list::ExcludeList;

/// Maximum block files that are open for short-circuit reads.
const OPEN_FILES: usize = 128;

/// The datanodes as one client or server sees them.
#[derive(Debug)]
pub struct Datanodes {
    pub(crate) streams: Streams,
    shared: Arc<SharedState>,
}

impl Deref for Datanodes {
    type Target = SharedState;

    fn deref(&self) -> &SharedState {
        &self.shared
    }
}

/// The state that all readers and writers of a client or server share, whatever their origin.
#[derive(Debug)]
pub struct SharedState {
    pub(crate) config: BlockConfig,
    pub(crate) hedge_budget: HedgeBudget,
    pub(crate) local: LocalDatanodes,
    pub(crate) read_load: ReadLoad,
    pub(crate) recent_cells: RecentCells,
    pub(crate) exclude_list: ExcludeList,
    pub(crate) disks: Mutex<DiskTable>,
    /// The addresses that a task probes after a failed write, and whether another write has failed since its probe began.
    probed: Mutex<HashMap<Arc<str>, bool>>,
    /// One permit per block file that is open for short-circuit reads.
    pub(crate) files: Arc<Semaphore>,
}

impl Datanodes {
    /// Creates the shared state. Connections open on first use.
    pub fn new(config: BlockConfig, channels: Arc<Channels>) -> Arc<Self> {
        let shared = Arc::new(SharedState {
            hedge_budget: HedgeBudget::new(),
            local: LocalDatanodes::default(),
            read_load: ReadLoad::default(),
            recent_cells: RecentCells::default(),
            exclude_list: ExcludeList::new(config.exclude_ttl),
            disks: Mutex::default(),
            probed: Mutex::default(),
            files: Arc::new(Semaphore::new(OPEN_FILES)),
            config,
        });
        let streams = Streams::new(channels);
        Arc::new(Self { streams, shared })
    }

    /// Returns a handle with the same connections, whose requests count as the load of `origin`.
    pub fn with_origin(&self, origin: &LoadOrigin) -> Arc<Self> {
        Arc::new(Self {
            streams: self.streams.with_origin(origin.encode_to_vec().into()),
            shared: self.shared.clone(),
        })
    }

    /// Returns for how long calls have waited, while no datanode has answered one or taken its data.
    pub fn silence(&self) -> Duration {
        self.streams.silence()
    }

    /// Returns the recent failures, which an allocator should avoid.
    pub fn exclude_list(&self) -> &ExcludeList {
        &self.exclude_list
    }

    /// Probes a datanode whose reply is late, and excludes it while it is stalled.
    pub(crate) fn suspect_datanode(&self, member: &Member) {
        if let Some(liveness) = self.streams.liveness(member) {
            liveness.check();
            self.exclude_list
                .add_datanode_while_stalled(&member.uuid, liveness);
        }
    }

    /// Excludes a failed datanode: until it resumes if it is stalled, otherwise for the configured time.
    pub(crate) fn exclude_datanode(self: &Arc<Self>, member: &Member) {
        self.exclude_list.add_datanode(&member.uuid);
        let Some(liveness) = self.streams.liveness(member) else {
            return;
        };
        let (datanodes, uuid) = (self.clone(), member.uuid.clone());
        datanodes
            .exclude_list
            .add_datanode_while_stalled(&uuid, liveness.clone());
        tokio::spawn(async move {
            // An unreachable datanode stays excluded for the full time, because no probe reports its return.
            if !liveness.responds().await && liveness.is_unresponsive() {
                datanodes.exclude_list.remove_datanode(&uuid);
            }
        });
    }
}
