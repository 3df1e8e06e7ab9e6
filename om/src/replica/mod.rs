//! The parts of an OM that every member has, whether it leads or not.

pub(crate) mod admission;
pub(crate) mod block_pool;
pub mod block_tokens;
pub mod cluster_id;
pub mod diff_jobs;
pub(crate) mod identities;
pub(crate) mod keyring;
pub(crate) mod members;
pub mod scm_client;
pub(crate) mod scm_security;
pub(crate) mod secrets;
pub mod state;
mod tails;
pub(crate) mod token_periods;
pub(crate) mod virtual_blocks;

use std::sync::Arc;
use std::time::Duration;

use ozone_admission::Permit;
use ozone_blockio::Datanodes;
use ozone_common::cache::Cache;
use ozone_common::clock::Clock;
use ozone_common::ids::BlockId;
use ozone_common::rng::Rng;
use ozone_model::Redundancy;
use ozone_proto::epoch::Position;
use ozone_proto::om::BucketLayoutProto;
use ozone_proto::settings::Undelete;
use ozone_proto::virtual_block::MapPage;
use ozone_raft::Group;
use ozone_rpc::channel::Channels;

use crate::error::{OmError, Result};
use crate::replica::block_pool::BlockPool;
use crate::replica::diff_jobs::Jobs;
use crate::replica::identities::Host;
use crate::replica::keyring::Keyring;
use crate::replica::scm_client::Blocks;
use crate::replica::secrets::Secrets;
use crate::replica::state::OmState;
use crate::replica::token_periods::Periods;
use crate::state::epochs;
use crate::state::snapshots;
use crate::store::{Store, View};

/// The database, the Raft group and the services of an OM.
pub struct Replica {
    pub state: Arc<OmState>,
    pub group: Arc<Group>,
    /// The address for clients. The membership may lack it, or hold an earlier one, when a tenure begins.
    pub(crate) address: String,
    /// The client of SCM, which also signs block tokens.
    pub blocks: Blocks,
    pub(crate) block_pool: BlockPool,
    /// Used if neither the bucket nor the key sets a replication.
    pub default_replication: Redundancy,
    /// Used if CreateBucket names no layout.
    pub(crate) default_bucket_layout: BucketLayoutProto,
    /// For how long a new bucket keeps deleted files.
    pub(crate) default_undelete: Option<Undelete>,
    pub snapshots: snapshots::Settings,
    /// The maps of recently opened virtual blocks that are too large for their tokens. They outlast a change of the file.
    pub(crate) opened_maps: Cache<BlockId, Arc<MapPage>>,
    /// Snapshot diff jobs.
    pub diffs: Jobs,
    pub clock: Arc<dyn Clock>,
    pub rng: Arc<dyn Rng>,
    pub host: Arc<Host>,
    pub(crate) secrets: Secrets,
    pub(crate) keyring: Keyring,
    /// The connections to the other OMs.
    pub(crate) peers: Arc<Channels>,
    pub(crate) token_periods: Periods,
    /// The connections through which the leader measures the tails of files under hsync.
    pub(crate) datanodes: Arc<Datanodes>,
    /// For this long after a writer's last command, only a forced recovery ends its write lease.
    pub(crate) lease_soft_limit: Duration,
}

impl Replica {
    /// Returns the monotonic time.
    pub fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Reads the database on a blocking thread.
    pub async fn read<T, F>(&self, query: F) -> Result<T>
    where
        F: FnOnce(&Store) -> Result<T> + Send + 'static,
        T: Send + 'static,
    {
        let turn = admission::read_turn().await;
        self.read_in_turn(turn, query).await
    }

    /// Like [`read`](Self::read), for a page of rows. May fail with `BUSY`, so the request must have had no effect yet.
    pub(crate) async fn scan<T, F>(&self, query: F) -> Result<T>
    where
        F: FnOnce(&Store) -> Result<T> + Send + 'static,
        T: Send + 'static,
    {
        let turn = admission::scan_turn().await?;
        self.read_in_turn(turn, query).await
    }

    async fn read_in_turn<T, F>(&self, turn: Option<Permit>, query: F) -> Result<T>
    where
        F: FnOnce(&Store) -> Result<T> + Send + 'static,
        T: Send + 'static,
    {
        let store = self.state.store()?;
        // The turn goes with the thread, which outlives a cancelled request, and comes back with the result. Otherwise
        // finished pages would pile up in the runtime's queue, ahead of the requests of other users.
        let (result, _turn) = ozone_kv::blocking(move || (query(&store), turn))
            .await
            .map_err(|e| OmError::Storage(e.to_string()))?;
        result
    }

    /// Like [`read`](Self::read), for a few rows that are usually cached. Tries from memory on the current thread
    /// first, because a thread switch costs more than such a read.
    pub async fn read_cached<T, F>(&self, query: F) -> Result<T>
    where
        F: Fn(&View<'_>) -> Result<T> + Send + 'static,
        T: Send + 'static,
    {
        let store = self.state.store()?;
        let result = query(&store.view_in_memory());
        match result {
            Err(OmError::NotInMemory) => self.read(move |store| query(&store.view())).await,
            result => result,
        }
    }

    /// Whether this member has passed through `seen` in its present epoch. The empty position precedes all epochs.
    pub(crate) async fn has_passed(&self, seen: Position) -> Result<bool> {
        if epochs::leads_to(seen, self.state.position()) || seen == Position::default() {
            return Ok(true);
        }
        Box::pin(self.read_cached(move |rows| epochs::contains(rows, seen))).await
    }

    /// Returns the refusal that sends a client to the leader.
    pub(crate) fn not_leader(&self) -> OmError {
        let leader = self.group.leader().filter(|_| !self.group.is_leader());
        let mut members = self.group.members().into_iter();
        let leader =
            members.find(|member| leader.as_ref().is_some_and(|leader| leader.id == member.id));
        OmError::NotLeader {
            leader: leader.map(|member| member.info.client_address),
        }
    }
}
