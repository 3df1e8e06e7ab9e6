//! CheckAccess: has no effect but the check of one right, and its line in the audit log. A mount with `rights=om` asks
//! before each call that it could serve from its cache, and before each change that it buffers. Other mounts ask for
//! their guards, and then about the guarded calls.

use ozone_proto::namespace::check_access_request::Target as Named;
use ozone_proto::namespace::{
    Change, CheckAccessRequest, CheckAccessResponse, CheckedRight, PlannedChange,
};

use crate::access::admins::ACL_KEY;
use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{Operation, Plan, ReadOperation, Rights, RowBound, Targets, Verb};
use crate::replica::Replica;
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Waits until no mount uses the guards that it has cached.
pub(crate) async fn revoke_guards(leader: &Leader) {
    if leader.enforces_acls() {
        revoke_all_guards(leader).await;
    }
}

/// Like [`revoke_guards`], also while ACLs are off.
pub(crate) async fn revoke_all_guards(leader: &Leader) {
    let notice = Change {
        rules: true,
        ..Default::default()
    };
    Box::pin(leader.grants.broadcast(notice)).await;
}

impl Operation for CheckAccessRequest {
    type Reply = CheckAccessResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        is_cancellable: true,
        records_account: true,
        ..Verb::read(Access::ByMessage, RowBound::Few)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::Right(match self.right() {
                CheckedRight::Stat => Right::Stat,
                CheckedRight::Read => Right::Read,
                CheckedRight::List => Right::List,
                CheckedRight::Write => Right::Write,
                CheckedRight::Create => Right::Create,
                CheckedRight::SetMode => Right::SetMode,
                CheckedRight::Put => Right::Put,
                CheckedRight::Delete => Right::Delete,
            }),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        match &self.target {
            Some(Named::Inode(inode)) => targets.add(Target::Inode(Some(inode))),
            Some(Named::Entry(entry)) => {
                targets.add(Target::Entry(entry.dir.as_ref(), &entry.name))
            }
            Some(Named::Listing(page)) => targets.add(Target::Listing(page)),
            Some(Named::Key(it)) => targets.add(Target::Key(&it.volume, &it.bucket, &it.key)),
            None => {}
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            audit_name: match self.planned() {
                PlannedChange::None => None,
                PlannedChange::Create => Some("CHECK_CREATE"),
                PlannedChange::Unlink => Some("CHECK_UNLINK"),
                PlannedChange::SetAttr => Some("CHECK_SET_ATTR"),
            },
            ..Self::VERB.plan()
        }
    }
}

impl ReadOperation for CheckAccessRequest {
    fn read(&self, _: &impl Rows) -> Result<Self::Reply> {
        Ok(CheckAccessResponse::default())
    }

    /// Without ACLs, the mount would be open to all.
    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        principal: Option<&Principal>,
    ) -> Result<()> {
        if let Some(dir) = self.guards_of {
            if let Some(principal) = principal.filter(|it| it.is_bound_by_acls()).cloned() {
                let guards = replica.read_cached(move |rows| principal.guards(rows, &dir));
                reply.guards = Some(Box::pin(guards).await?);
            }
            return Ok(());
        }
        if self.planned() != PlannedChange::None {
            match principal {
                Some(it) => (reply.uid, reply.gids) = (it.identity.uid, it.identity.gids.clone()),
                None => reply.any_owner = true,
            }
        }
        match replica.enforces_acls() {
            true => Ok(()),
            false => Err(refuse::invalid(format!(
                "the OM enforces no rights: set {ACL_KEY}=true there, or mount without rights=om"
            ))),
        }
    }
}
