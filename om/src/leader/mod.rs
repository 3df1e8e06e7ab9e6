//! The leader's soft state, and its access to the database and the Raft log.

pub(crate) mod comparisons;
pub mod leases;
pub(crate) mod locks;
pub mod open_files;
pub mod pending_unlinks;
pub(crate) mod waits;
pub mod write_delegation;

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_proto::namespace::{Change, DirRef, InodeRef, OpenHolders, Replication, SessionRow};
use ozone_proto::om::{KeyArgs, LeaderContext, OmRequest, OmResponse};
use ozone_raft::Tenure;
use prost::Message;
use tokio::sync::Notify;

use crate::error::{OmError, Result};
use crate::leader::comparisons::Comparisons;
use crate::leader::leases::{Leases, Notice};
use crate::leader::locks::Locks;
use crate::leader::open_files::OpenFiles;
use crate::leader::pending_unlinks::{PendingUnlink, PendingUnlinks};
use crate::leader::waits::Waits;
use crate::leader::write_delegation::Delegations;
use crate::ops::operation::WriteOperation;
use crate::replica::Replica;
use crate::replica::members::check_layout;
use crate::request::revoke::Applied;
use crate::request::state_machine;
use crate::request::targets::RequestTargets;
use crate::state::namespace::{self, key_path};
use crate::store::rows::{self, Rows};
use crate::store::storage_dirs::ACCESS_LAYOUT;
use crate::tables;

/// The OM during one tenure as the leader. All fields are soft state, which ends with the tenure.
pub struct Leader {
    replica: Arc<Replica>,
    pub tenure: Tenure,
    /// Files whose writes a mount may buffer.
    pub delegations: Delegations,
    /// The open files of each session.
    pub open_files: OpenFiles,
    /// Unlinks that are prepared but not applied yet.
    pub pending_unlinks: PendingUnlinks,
    /// Read leases and bucket delegations.
    pub leases: Leases,
    /// Requests that wait for file locks.
    pub locks: Locks,
    pub(crate) comparisons: Comparisons,
    pub(crate) waits: Waits,
    /// Wakes the worker that recounts buckets.
    pub(crate) recount_due: Notify,
}

/// A leader is also a replica.
impl Deref for Leader {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl Leader {
    /// Begins a tenure. No earlier leader has granted a lease after `since`. Every session must announce its open files
    /// again.
    pub async fn take_over(replica: Arc<Replica>, tenure: Tenure, since: Duration) -> Result<Self> {
        let sessions = replica.read(|rows| {
            let rows = rows.scan(tables::SESSION, &[], None, usize::MAX)?;
            rows.iter()
                .map(|(_, value)| rows::decode(tables::SESSION, value))
                .collect()
        });
        let sessions: Vec<SessionRow> = sessions.await?;
        let leader = Self {
            tenure,
            delegations: Delegations::default(),
            open_files: OpenFiles::default(),
            pending_unlinks: PendingUnlinks::default(),
            leases: Leases::new(replica.clock.clone()),
            locks: Locks::default(),
            comparisons: Comparisons::default(),
            waits: Waits::default(),
            recount_due: Notify::new(),
            replica,
        };
        let caching = sessions.iter().filter(|session| !session.without_leases);
        let caching: Vec<u64> = caching.map(|session| session.id).collect();
        leader.leases.take_over(&caching, since);
        leader.delegations.reset(leader.clock.wall_ns());
        let sessions = sessions.into_iter().map(|row| (row.id, row.client_id));
        leader.open_files.reset(sessions, leader.now());
        Ok(leader)
    }

    /// Proposes the request. Returns its reply once no other session caches the old state.
    pub async fn propose(&self, mut request: OmRequest) -> Result<OmResponse> {
        let session = session_of(&request);
        let targets = request
            .body
            .as_ref()
            .map(RequestTargets::of)
            .unwrap_or_default();
        let Applied {
            mut response,
            revoked,
        } = self.apply_change(&mut request, &targets.buckets).await?;
        self.send_invalidations(&mut response, session, &revoked)
            .await;
        Ok(response)
    }

    /// Like [`propose`](Self::propose), but returns a refusal as an error. For the OM's own requests.
    pub async fn propose_checked(&self, request: OmRequest) -> Result<OmResponse> {
        let response = self.propose(request).await?;
        match response.success() {
            true => Ok(response),
            false => Err(OmError::refused(
                response.status(),
                response.message.unwrap_or_default(),
            )),
        }
    }

    /// Proposes the request without revoking leases. Returns the encoded reply, which still contains the invalidations
    /// for [`send_invalidations`](Self::send_invalidations).
    pub async fn propose_raw(&self, request: &mut OmRequest) -> Result<Bytes> {
        let layout = self.decide(request);
        if let Some(body) = &request.body {
            check_layout(layout, body.since_layout())?;
        }
        if self.group.is_damaged() {
            // A command that reads a corrupt row would keep this OM from applying all later ones.
            let request = Box::new(request.clone());
            self.read(move |store| state_machine::trial(&request, store))
                .await?;
        }
        let reply = self.tenure.propose(request.encode_to_vec().into()).await?;
        if layout < ACCESS_LAYOUT {
            // The command may have created a bucket without counters.
            self.recount_due.notify_one();
        }
        Ok(reply)
    }

    /// Adds the leader's time and defaults. Returns the layout of the command.
    pub(crate) fn decide(&self, request: &mut OmRequest) -> u32 {
        let layout = self.common_layout();
        let decided = request.leader_context.unwrap_or_default();
        request.leader_context = Some(LeaderContext {
            time_ns: Some(self.clock.wall_ns()),
            replication: Some(self.default_replication),
            layout_version: Some(layout),
            private: self.admins.enforces_acls.then_some(true),
            ..decided
        });
        layout
    }

    /// Removes the invalidations from the reply, and sends them to all leaseholders except `session`. `revoked` lists
    /// the leases that were already revoked before apply.
    pub async fn send_invalidations(
        &self,
        response: &mut OmResponse,
        session: u64,
        revoked: &[Change],
    ) {
        let changes = std::mem::take(&mut response.invalidations);
        let gone = changes.iter().filter(|change| change.unlinked);
        let gone: Vec<u64> = gone.map(|change| change.object_id).collect();
        let revoked = revoked.iter().map(|c| ((c.object_id, &c.name), c.content));
        let content: HashMap<_, _> = revoked.collect();
        let notice = |holder, change: &Change| match content.get(&(change.object_id, &change.name))
        {
            None => Some(Notice::Awaited),
            // The kernel caches pages of open files without a lease, so also after the revocation.
            Some(true) if self.open_files.may_have_open(holder, change.object_id) => {
                Some(Notice::Awaited)
            }
            Some(_) => change.unlinked.then_some(Notice::Sent),
        };
        self.leases.announce(changes, session, notice).await;
        if let Err(error) = self.release_unneeded_orphans(&gone).await {
            tracing::warn!(%error, "cannot release unlinked files: they keep their space until their sessions end");
        }
    }

    /// Returns the object id of an entry, if it exists.
    pub async fn child(&self, dir: Option<DirRef>, name: Vec<u8>) -> Result<Option<u64>> {
        let dir = *namespace::dir_of(dir.as_ref())?;
        let found = self
            .read_cached(move |rows| namespace::child(rows, &dir, &name))
            .await?;
        Ok(found.map(|found| found.row.object_id))
    }

    /// Returns the object id of a key, if it exists.
    pub async fn key(&self, args: &KeyArgs) -> Result<Option<u64>> {
        Ok(self
            .key_location(args)
            .await?
            .map(|location| location.object_id))
    }

    /// Returns the location and object id of a key, if it exists.
    pub async fn key_location(&self, args: &KeyArgs) -> Result<Option<InodeRef>> {
        let (volume, bucket, key) = (
            args.volume_name.clone(),
            args.bucket_name.clone(),
            args.key_name.clone(),
        );
        self.read_cached(move |rows| {
            let root = namespace::root_of(rows, &volume, &bucket)?;
            let found = key_path::resolve(rows, &root, &key)?;
            Ok(found.map(|(dir, name, found)| InodeRef {
                dir: Some(dir),
                name: name.to_vec().into(),
                object_id: found.row.object_id,
            }))
        })
        .await
    }

    /// Returns the effective replication of a bucket, or `None` if the bucket does not exist.
    pub async fn bucket_replication(&self, dir: DirRef) -> Result<Option<Replication>> {
        let bucket = self
            .read_cached(move |rows| namespace::bucket_by_id(rows, dir.volume_id, dir.bucket_id))
            .await?;
        Ok(bucket.map(|bucket| bucket.replication.unwrap_or(self.default_replication)))
    }

    /// Begins an unlink by the session `by`, and returns the sessions for which the inode must be kept. Opens of the
    /// inode wait until the guard is dropped, so the list stays complete.
    pub fn begin_unlink(
        &self,
        inode: Option<u64>,
        by: u64,
    ) -> Option<(PendingUnlink<'_>, OpenHolders)> {
        let object_id = inode?;
        let pending_unlink = self.pending_unlinks.begin(object_id);
        let keep = OpenHolders {
            object_id,
            sessions: self.holders(object_id, by),
        };
        Some((pending_unlink, keep))
    }

    /// Returns the sessions that have the inode open, plus the leaseholders other than `by`, which may still open it by
    /// a cached name.
    fn holders(&self, object: u64, by: u64) -> Vec<u64> {
        let mut held = self.open_files.holders(object);
        held.extend(self.leases.holders(object).filter(|session| *session != by));
        held.sort_unstable();
        held.dedup();
        held
    }
}

/// Decodes a reply of the state machine.
pub fn decode(response: Bytes) -> Result<OmResponse> {
    OmResponse::decode(response).map_err(|e| OmError::Storage(format!("undecodable reply: {e}")))
}

/// Returns the caller's session, or 0.
pub fn session_of(request: &OmRequest) -> u64 {
    request.context.as_ref().map_or(0, |c| c.session())
}
