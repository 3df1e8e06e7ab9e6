//! The interface between the request pipeline and the verbs in [`crate::ops`] (docs/adr/0008).
//!
//! Each request message implements [`Operation`] and one of [`WriteOperation`], [`ReadOperation`] and
//! [`LeaderOperation`]. The registry implements all four for the request body, so the pipeline never inspects the verb.
//! Each trait lists its required methods first. A new method also needs a forwarding method in [`dispatch`].

mod context;
mod declarations;
pub(crate) mod dispatch;

use ozone_proto::namespace::{Change, CreateRequest, GetExtentsResponse, RequestFacts};
use ozone_proto::om::OzoneAclInfo;
use ozone_security::identity::Role;

pub(crate) use self::context::{Prepare, Proposer, Serve};
pub(crate) use self::declarations::{
    Content, ContentAccess, Kind, LeaseEffects, RowBound, SnapshotStep, Space, Visitor, visit_key,
};
use crate::access::Filter;
use crate::access::privileged_attributes::Owner;
use crate::access::rights::{Access, Mounts, NeedVisitor};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::Grantor;
use crate::leader::grants::{Footprint, Leasable, Scope};
use crate::ops::inode::incremental_truncate::Steps;
use crate::replica::Replica;
use crate::state::apply::{Apply, CommandContext};
use crate::state::principal::Principal;
use crate::state::redundancy::RequestedRedundancy;
use crate::state::retry_cache::RetryCache;
use crate::store::BatchOverlay;
use crate::store::layout_version::LayoutVersion;
use crate::store::rows::Rows;

/// The declarations of every verb.
pub(crate) trait Operation {
    /// The response message.
    type Reply;

    /// Returns the right that the caller needs.
    fn access(&self) -> Access<'_>;

    /// Calls `visit` for each session and each part of the namespace that the request names.
    fn targets(&self, visit: Visitor<'_>);

    /// Returns the bound on the rows that the request touches.
    fn row_bound(&self) -> RowBound;

    /// Calls `visit` for each right that the request needs. By default, that is its [`access`](Self::access) on all targets.
    fn needs(&self, visit: NeedVisitor<'_>) {
        if let Access::Right(right) = self.access() {
            self.targets(&mut |target| visit(right, target));
        }
    }

    /// Returns the mounts that need the request for a system call or for their session.
    fn needed_by(&self) -> Mounts {
        Mounts::None
    }

    /// Whether a gateway or Recon may make the request at all.
    fn admits(&self, role: Role) -> bool {
        self.access().admits(role)
    }

    /// Returns the name of the request in policies, in lower case, if that is not the one of its right.
    fn s3_action(&self) -> Option<&'static str> {
        None
    }

    /// Adds the values of condition keys that the request itself holds.
    fn add_facts(&self, _facts: &mut RequestFacts) {}

    /// Returns the name of the request in the audit log, if that is not the one of its verb.
    fn audit_name(&self) -> Option<String> {
        None
    }

    /// Whether the usage of the buckets in the reply may omit the changes that mounts have buffered.
    fn usage_may_lag(&self) -> bool {
        false
    }

    /// Whether the request, as a background job, goes without the unsent changes of a mount instead of being postponed.
    fn may_omit_unsent_changes(&self) -> bool {
        false
    }

    /// Whether only the check of rights reads the path of the target, and the request itself does not.
    fn checks_unread_path(&self) -> bool {
        false
    }

    /// Returns the directory whose delegation the request asks for, and the number of changes that wait for it.
    fn wanted_delegation(&self) -> Option<(Scope, u32)> {
        None
    }

    /// For a batch that neither removes nor moves a name, returns the number of files that it creates and fills in each
    /// directory.
    fn new_files(&self) -> Option<Footprint> {
        None
    }

    /// Whether the request is dropped when its client disconnects. Otherwise it runs to completion in its own task.
    fn is_cancellable(&self) -> bool {
        false
    }

    /// Whether the leader first records that the caller has an account.
    fn records_account(&self) -> bool {
        false
    }

    /// Whether the request only keeps a session or its leases alive. The audit log leaves it out.
    fn is_heartbeat(&self) -> bool {
        false
    }

    /// Whether a mount needs the request to answer a recall, or it releases something that other clients wait for.
    /// Admission keeps it apart from ordinary requests.
    fn unblocks_others(&self) -> bool {
        false
    }

    /// Returns the bytes of its files that the request reads or changes. Without any, it recalls no buffered writes.
    fn content_access(&self) -> Option<ContentAccess> {
        None
    }

    /// Returns the parts of the reply that the caller's session may cache under a lease.
    fn leasable<'r>(&self, _reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        None
    }

    /// Marks a reply whose rows may show the unsent writes of a stalled file.
    fn mark_unsent(&self, _reply: &mut Self::Reply) {}

    /// Grants delegations of files, and marks them in the reply. Not called for a retry. May be repeated.
    fn grant_delegations(&self, _reply: &mut Self::Reply, _grantor: &Grantor<'_>) {}
}

/// A verb that changes the replicated state through the Raft log. The optional methods are in call order.
pub(crate) trait WriteOperation: Operation {
    /// Returns the effect on the OM's disk space.
    fn space(&self) -> Space;

    /// Applies the command on every replica. Must be deterministic. A refusal discards all writes of the command.
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply>;

    /// Returns the first layout whose software can apply this request. A new verb, or a field that changes the result of
    /// `apply`, needs a new [`Feature`](crate::store::layout_version::Feature).
    fn since_layout(&self) -> LayoutVersion {
        LayoutVersion::FIRST
    }

    /// Whether the leader checks the caller's rights before it prepares the request. `apply` always checks them, which
    /// suffices if nothing before it disturbs other users.
    fn needs_early_check(&self) -> bool {
        true
    }

    /// Replaces or refuses the owners and modes that an ordinary caller may not assign.
    fn restrict(&mut self, _owner: &Owner<'_>) -> Result<()> {
        Ok(())
    }

    /// Returns the ACL entries in the request. The leader validates them, and adds their ids.
    fn acls_mut(&mut self) -> &mut [OzoneAclInfo] {
        &mut []
    }

    /// Returns the name of the owner that the request assigns. The leader looks up its uid.
    fn new_owner(&self) -> Option<&str> {
        None
    }

    /// Returns the redundancy of the bucket or key in the request. The leader checks that the cluster can provide it.
    fn requested_redundancy(&self) -> Option<RequestedRedundancy<'_>> {
        None
    }

    /// Refuses oversized fields.
    fn validate(&self) -> Result<()> {
        Ok(())
    }

    /// Runs on the leader, and stores in the request all inputs of `apply` that are not deterministic.
    async fn prepare(&mut self, _ctx: &mut Prepare<'_>) -> Result<()> {
        Ok(())
    }

    /// Returns the new keys and the data in the request.
    fn content(&mut self) -> Vec<Content<'_>> {
        Vec::new()
    }

    /// Proposes preliminary commands, so that the request itself stays within its row bound.
    async fn run_steps(&self, _steps: &mut Steps<'_>) -> Result<()> {
        Ok(())
    }

    /// Returns for each part of a successful trial apply whether the part was accepted.
    fn accepted_parts(&self, _reply: &Self::Reply) -> Vec<bool> {
        vec![true]
    }

    /// Returns how the change affects the caches of mounts.
    fn lease_effects(&self) -> LeaseEffects {
        LeaseEffects::DEFAULT
    }

    /// Returns the synchronous create that follows the buffered changes of the request.
    fn trailing_create(&self) -> Option<&CreateRequest> {
        None
    }

    /// Leaves that create out.
    fn skip_trailing_create(&mut self) {}

    /// For a batch, returns the inode and the effects of each part that can change content or ACLs.
    fn part_effects(&self) -> Vec<(u64, LeaseEffects)> {
        Vec::new()
    }

    /// Returns the parent and the id of each directory that the calling mount has already created in its memory.
    fn new_directories(&self) -> Vec<(Scope, u64)> {
        Vec::new()
    }

    /// Replaces `apply` for a verb whose parts succeed or fail independently. Also returns the invalidations.
    fn apply_parts(
        &self,
        _command: &CommandContext,
        _rows: &mut BatchOverlay,
    ) -> Option<Result<(Self::Reply, Vec<Change>)>> {
        None
    }

    /// Runs on every replica after a successful `apply`, but not after a trial.
    fn update_retry_cache(&self, _reply: &Self::Reply, _client: &[u8], _cache: &mut RetryCache) {}

    /// Returns the checkpoint work that must directly follow the command. An empty message gives the same kind.
    fn snapshot_step(&self) -> Option<SnapshotStep> {
        None
    }

    /// Records the files that the request has opened. Also called for a reply from the retry cache.
    fn register_opens(&self, _reply: &Self::Reply, _leader: &Leader) {}

    /// Returns the S3 secrets in the reply, which the runner decrypts.
    fn secrets<'r>(&self, _reply: &'r mut Self::Reply) -> Vec<&'r mut String> {
        Vec::new()
    }

    /// Updates the leader's soft state. `reply` is `None` if `apply` refused the request.
    async fn after_apply(
        &self,
        _reply: Option<&Self::Reply>,
        _client: &[u8],
        _leader: &Leader,
    ) -> Result<()> {
        Ok(())
    }
}

/// A verb that reads one consistent view of the live tables or of a snapshot, after a read barrier.
pub(crate) trait ReadOperation: Operation {
    /// Builds the reply. May run more than once.
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply>;

    /// Returns the session and the inode for which `prepare_read` takes a hold.
    fn opens(&self) -> Option<(u64, u64)> {
        None
    }

    /// Runs on the leader before a read of the live tables.
    async fn prepare_read(
        &mut self,
        _leader: &Leader,
        _principal: Option<&Principal>,
    ) -> Result<()> {
        Ok(())
    }

    /// Replaces `read` inside a snapshot. `bucket` holds the volume and bucket names of the snapshot.
    fn read_snapshot(&mut self, _bucket: (&str, &str), rows: &impl Rows) -> Result<Self::Reply> {
        self.read(rows)
    }

    /// Replaces `read` in the `.snapshot` directory itself.
    fn read_snapshot_dir(&self, _rows: &impl Rows) -> Result<Self::Reply> {
        Err(refuse::invalid(
            "the .snapshot directory does not support this request",
        ))
    }

    /// Adds data that the tables do not contain: block locations and tokens, and names.
    async fn complete(
        &self,
        _reply: &mut Self::Reply,
        _replica: &Replica,
        _principal: Option<&Principal>,
    ) -> Result<()> {
        Ok(())
    }

    /// Returns the extent map in the reply, whose secrets the OM unwraps.
    fn extent_map<'r>(&self, _reply: &'r mut Self::Reply) -> Option<&'r mut GetExtentsResponse> {
        None
    }

    /// Returns the inode that a name resolved to. The runner repeats the read if that inode is being unlinked.
    fn resolved_inode(&self, _reply: &Self::Reply) -> Option<u64> {
        None
    }
}

/// A verb that the leader serves from its soft state or its background jobs.
pub(crate) trait LeaderOperation: Operation {
    /// Builds the reply.
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply>;

    /// Whether all committed writes must be applied first. Otherwise the runner only confirms the leadership.
    fn needs_read_barrier(&self, _leader: &Leader) -> bool {
        true
    }
}

/// Refuses with `PERMISSION_DENIED` unless `principal` has all rights that `request` needs.
pub(crate) fn check_rights(
    principal: &Principal,
    request: &impl Operation,
    rows: &dyn Rows,
) -> Result<Filter> {
    principal.check(|visit| request.needs(visit), request.s3_action(), rows)
}
