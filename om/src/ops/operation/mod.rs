//! The interface between the runner and the verbs in [`crate::ops`] (docs/design/metadata.md).
//!
//! Each request message implements [`Operation`], which describes it, and one of [`WriteOperation`], [`ReadOperation`]
//! and [`LeaderOperation`], which executes it. Each trait lists its methods in call order.

mod context;
mod declarations;
pub(crate) mod dispatch;
mod inputs;
mod targets;
mod verb;

pub(crate) use self::context::{Prepare, Proposer, Serve};
pub(crate) use self::declarations::{
    ContentAccess, Facts, Kind, LeaseEffects, Opening, RowBound, Services, SnapshotStep, Space,
};
pub(crate) use self::inputs::{Content, Inputs};
pub(crate) use self::targets::{Targets, Visitor};
pub(crate) use self::verb::{Plan, Rights, Verb};
use crate::access::Filter;
use crate::error::Result;
use crate::leader::Leader;
use crate::leader::grants::{Grantor, Leasable};
use crate::replica::Replica;
use crate::state::apply::Apply;
use crate::state::principal::Principal;
use crate::store::rows::Rows;

/// The description of every verb.
pub(crate) trait Operation {
    /// The response message.
    type Reply;

    /// The properties that all messages of the verb share.
    const VERB: Verb;

    /// Returns the callers that may send this message. Apply calls it too, so it must be cheap.
    fn rights(&self) -> Rights<'_> {
        Self::VERB.rights()
    }

    /// Lists the sessions and the parts of the namespace that the message names, with the rights that they need.
    fn targets(&self, targets: &mut Targets<'_>);

    /// Returns the cost and the effects of this message. Only the leader and followers call it, never apply.
    fn plan(&self) -> Plan {
        Self::VERB.plan()
    }

    /// Returns the fields that the leader checks, completes or encrypts.
    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::None
    }

    /// Returns the parts of the reply that the caller's session may cache under a lease.
    fn leasable<'r>(&self, _reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        None
    }

    /// Grants delegations of files, and marks them in the reply. Not called for a retry. May be repeated.
    fn grant_delegations(&self, _reply: &mut Self::Reply, _grantor: &Grantor<'_>) {}
}

/// A verb that changes the replicated state through the Raft log.
pub(crate) trait WriteOperation: Operation {
    /// Refuses oversized fields.
    fn validate(&self) -> Result<()> {
        Ok(())
    }

    /// Runs on the leader, and stores in the request all inputs of `apply` that are not deterministic.
    async fn prepare(&mut self, _ctx: &mut Prepare<'_>) -> Result<()> {
        Ok(())
    }

    /// Applies the command on every replica. Must be deterministic. A refusal discards all writes of the command.
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply>;

    /// Records the files that the request has opened, while the guards of `prepare` still delay their unlinks. Also
    /// called for a reply from the retry cache.
    fn register_opens(&self, _reply: &Self::Reply, _leader: &Leader) {}

    /// Updates the leader's soft state. `reply` is `None` if `apply` refused the request.
    async fn finish(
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

    /// Replaces `read` inside a snapshot. `bucket` holds the volume and bucket names of the snapshot.
    fn read_snapshot(&mut self, _bucket: (&str, &str), rows: &impl Rows) -> Result<Self::Reply> {
        self.read(rows)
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
}

/// A verb that the leader serves from its soft state or its background jobs.
pub(crate) trait LeaderOperation: Operation {
    /// Builds the reply, after a read barrier.
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply>;
}

/// Refuses with `PERMISSION_DENIED` unless `principal` has all rights that `request` needs.
pub(crate) fn check_rights(
    principal: &Principal,
    request: &impl Operation,
    rows: &dyn Rows,
) -> Result<Filter> {
    let rights = request.rights();
    principal.check(
        |visit| request.targets(&mut Targets::with_rights(rights.access, visit)),
        rights.s3_action,
        rows,
    )
}
