//! The contexts in which operations run on the leader.

use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_macros::boxed_async;
use ozone_proto::namespace::{CreateRequest, InodeRef, OpenHolders};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse};

use super::{Operation, check_rights};
use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::leader::grants::{AccessGuard, Grantor};
use crate::leader::pending::{EntryName, PendingGuard};
use crate::state::message::internal_request;
use crate::state::principal::Principal;
use crate::store::View;

/// Appends the OM's own commands to the Raft log. All methods that propose fail once the tenure has ended.
#[boxed_async]
pub(crate) trait Proposer: Sync {
    /// Proposes the request. Returns its reply once no other session caches the old state.
    async fn propose(&self, request: OmRequest) -> Result<OmResponse>;

    /// Proposes a request that contradicts no lease, and discards its reply.
    async fn propose_without_revocation(&self, request: OmRequest) -> Result<()>;

    /// Returns whether the request, or each part of a batch, would be accepted now. Changes nothing.
    async fn would_accept(&self, request: OmRequest) -> Result<Vec<bool>>;

    /// Recalls all delegations in a bucket that is no target of `request`. None is granted while the result lasts.
    fn recall_bucket<'a>(
        &'a self,
        request: &'a OmRequest,
        bucket: u64,
    ) -> BoxFuture<'a, Result<AccessGuard<'a>>>;

    /// Proposes a command in the name of the OM. A refusal is an error.
    fn propose_checked(&self, body: Body) -> BoxFuture<'_, Result<Option<Reply>>> {
        Box::pin(async move {
            let response = self.propose(internal_request(body)).await?;
            if response.success() {
                return Ok(response.body);
            }
            Err(OmError::refused(
                response.status(),
                response.message.unwrap_or_default(),
            ))
        })
    }
}

/// The context of [`LeaderOperation::serve`](super::LeaderOperation::serve).
pub(crate) struct Serve<'a> {
    pub(crate) leader: &'a Arc<Leader>,
    /// The caller's session, or 0.
    pub(crate) session: u64,
    pub(crate) proposer: &'a dyn Proposer,
    pub(crate) grantor: &'a Grantor<'a>,
    /// The caller, or `None` if its rights are not checked.
    pub(crate) principal: Option<Arc<Principal>>,
    /// Whether the caller may not create privileged files.
    pub(crate) is_ordinary: bool,
}

impl Serve<'_> {
    /// Confirms that this OM leads. With `needs_barrier`, also waits until all committed writes are applied.
    pub(crate) async fn confirm_leadership(&self, needs_barrier: bool) -> Result<()> {
        match needs_barrier {
            true => self.leader.tenure.read_barrier().await?,
            false => self.leader.tenure.read_index().await.map(drop)?,
        }
        Ok(())
    }

    /// Runs `query` in a view in which the caller has the rights for `request`. Since the runner's check, a name may have
    /// come to mean another bucket.
    pub(crate) async fn read_checked<T: Send + 'static>(
        &self,
        request: impl Operation + Send + 'static,
        query: impl FnOnce(&View<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let principal = self.principal.clone();
        let found = self.leader.read(move |store| {
            let rows = store.view();
            if let Some(principal) = principal {
                check_rights(&principal, &request, &rows)?;
            }
            query(&rows)
        });
        found.await
    }
}

/// The context of [`WriteOperation::prepare`](super::WriteOperation::prepare). The runner keeps it until the command is applied.
pub(crate) struct Prepare<'a> {
    pub(crate) leader: &'a Leader,
    pub(crate) proposer: &'a dyn Proposer,
    /// As the client has sent it.
    pub(crate) request: &'a OmRequest,
    session: u64,
    pending_unlinks: Vec<PendingGuard<'a, u64>>,
    pending_create: Option<PendingGuard<'a, EntryName>>,
    reservation_pauses: Vec<PendingGuard<'a, u64>>,
}

impl<'a> Prepare<'a> {
    /// `session` is the caller's session, or 0.
    pub(crate) fn new(
        leader: &'a Leader,
        proposer: &'a dyn Proposer,
        request: &'a OmRequest,
        session: u64,
    ) -> Self {
        Self {
            leader,
            proposer,
            request,
            session,
            pending_unlinks: Vec::new(),
            pending_create: None,
            reservation_pauses: Vec::new(),
        }
    }

    /// Returns the caller, or `None` if its rights are not checked.
    pub(crate) fn principal(&self) -> Option<Principal> {
        Principal::of(self.request)
    }

    /// Updates a reference to an open file that was renamed, if the caller may learn its name.
    pub(crate) fn refresh_location(&self, inode: Option<&mut InodeRef>) {
        self.leader
            .open_files
            .refresh_location(inode, self.principal().as_ref());
    }

    /// Whether the OM itself has made the request. Authentication gives every other one a context.
    pub(crate) fn is_internal(&self) -> bool {
        self.request.context.is_none()
    }

    /// Whether the caller is an administrator of the cluster.
    pub(crate) async fn is_admin(&self) -> Result<bool> {
        let admins = self.leader.administrators().await?;
        let caller = self.request.user_info.as_ref();
        let caller = caller.zip(self.request.context.as_ref());
        Ok(caller.is_some_and(|(user, context)| {
            !context.anonymous() && admins.is_admin_with(user.user_name(), &context.groups)
        }))
    }

    /// Records that the caller's session has the inode open, unless the session has ended.
    pub(crate) fn record_open(&self, inode: u64) {
        let opens = &self.leader.open_files;
        if opens.silence(self.session, self.leader.now()).is_some() {
            opens.opened(self.session, inode);
        }
    }

    /// Reserves no further quota in the bucket for buffered changes.
    pub(crate) fn pause_reservations(&mut self, bucket: u64) {
        self.reservation_pauses
            .push(self.leader.reservation_pauses.begin(bucket));
    }

    /// Delays unlinks of a new name until the session of `create`, if any, is known to have the file open.
    pub(crate) fn begin_create(&mut self, create: &CreateRequest) {
        let dir = create.dir.filter(|_| create.session != 0);
        let entry = dir.map(|dir| crate::leader::entry_name(&dir, &create.name));
        self.pending_create = entry.map(|entry| self.leader.pending_creates.begin(entry));
    }

    /// Delays opens of an inode that is about to lose a name. Returns the sessions for which it must be kept.
    pub(crate) fn begin_unlink(&mut self, inode: Option<u64>) -> Option<OpenHolders> {
        let (pending_unlink, keep) = self.leader.begin_unlink(inode, self.session)?;
        self.pending_unlinks.push(pending_unlink);
        Some(keep)
    }
}
