//! The parts of an OM that every member has, whether it leads or not.

pub mod block_tokens;
pub mod cluster_id;
pub mod diff_jobs;
pub(crate) mod members;
pub mod scm_client;

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::rng::Rng;
use ozone_proto::namespace::Replication;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_raft::Group;

use crate::access::admins::Admins;
use crate::access::users::Users;
use crate::access::{Principal, Remembered, Visible};
use crate::error::{OmError, Result};
use crate::ops;
use crate::ops::credentials::delegation_tokens::Periods;
use crate::ops::operation::{Operation, ReadOperation, RowBound};
use crate::replica::diff_jobs::Jobs;
use crate::replica::scm_client::Blocks;
use crate::request::activity::Activity;
use crate::request::state_machine::OmState;
use crate::state::snapshots;
use crate::state::snapshots::reads::SnapshotTarget;
use crate::store::{Store, View};

/// The database, the Raft group and the services of an OM.
pub struct Replica {
    pub state: Arc<OmState>,
    pub group: Arc<Group>,
    /// The client of SCM, which also signs block tokens.
    pub blocks: Blocks,
    /// Used if neither the bucket nor the key sets a replication.
    pub default_replication: Replication,
    pub snapshots: snapshots::Settings,
    /// Snapshot diff jobs.
    pub diffs: Jobs,
    pub clock: Arc<dyn Clock>,
    pub rng: Arc<dyn Rng>,
    pub admins: Admins,
    pub users: Users,
    pub(crate) activity: Activity,
    pub(crate) token_periods: Periods,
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
        let store = self.state.store()?;
        ozone_kv::blocking(move || query(&store))
            .await
            .map_err(|e| OmError::Storage(e.to_string()))?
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

    /// Serves a read from the live tables, if `principal` may make it. The caller has passed a read barrier.
    pub(crate) async fn read_live(
        &self,
        body: &Body,
        prepared: Box<Body>,
        principal: Option<Arc<Principal>>,
    ) -> Result<Reply> {
        let checked = principal.clone();
        let read = move |rows: &View<'_>| {
            let Some(principal) = checked.as_deref() else {
                return ops::read(&prepared, rows);
            };
            let rows = Remembered::new(rows);
            let filter = principal.check(&*prepared, &rows)?;
            ops::read(&prepared, &Visible::new(&rows, Some((principal, filter))))
        };
        let mut reply = match body.row_bound() {
            RowBound::Few => self.read_cached(read).await?,
            _ => self.read(move |store| read(&store.view())).await?,
        };
        body.complete(&mut reply, self, principal.as_deref())
            .await?;
        Ok(reply)
    }

    /// Like [`read_live`](Self::read_live), from a snapshot.
    pub(crate) async fn read_snapshot(
        &self,
        body: &Body,
        snapshot: SnapshotTarget,
        principal: Option<Arc<Principal>>,
    ) -> Result<Reply> {
        let mut reply = snapshots::reads::serve(body, snapshot, self, principal.clone()).await?;
        body.complete(&mut reply, self, principal.as_deref())
            .await?;
        Ok(reply)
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
