//! Open and Release: the leader's record of open files.

use ozone_proto::namespace::{OpenRequest, OpenResponse, ReleaseRequest, ReleaseResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::Grantor;
use crate::leader::grants::Leasable;
use crate::ops::operation::{
    ContentAccess, Inputs, LeaderOperation, Opening, Operation, Plan, ReadOperation, Rights,
    RowBound, Serve, Targets, Verb,
};
use crate::ops::session::orphans::Orphans;
use crate::state::reads::inode;
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Maximum number of opened files, and of finished ones, that one Release reports.
const MAX_OPENED_IDS: usize = 1000;

impl Operation for OpenRequest {
    type Reply = OpenResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::All),
        ..Verb::read(Access::ByMessage, RowBound::Few)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: match self.write {
                true => Access::Right(Right::Write),
                false => Access::Right(Right::Read),
            },
            needed_by: if self.write {
                Mounts::Writable
            } else {
                Mounts::All
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
        targets.add(Target::Inode(self.r#ref.as_ref()));
    }

    fn plan(&self) -> Plan {
        Plan {
            opens: self.r#ref.as_ref().map(|inode| Opening {
                session: self.session,
                inode: inode.object_id,
                writes: self.write,
            }),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Location(self.r#ref.as_mut())
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(&mut reply.inode))
    }

    fn grant_delegations(&self, reply: &mut Self::Reply, grantor: &Grantor<'_>) {
        grantor.opened(reply.inode.as_mut(), self.write);
    }
}

impl ReadOperation for OpenRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        inode::open(self, rows)
    }
}

/// Precedes the read of an open, so that a concurrent unlink keeps the inode for the session.
pub(crate) async fn hold(leader: &Leader, opening: Opening) -> Result<()> {
    let (open_files, session) = (&leader.open_files, opening.session);
    if session != 0 && open_files.keep_alive(session, leader.now()).is_none() {
        return Err(refuse::session(session));
    }
    open_files.hold(session, opening.inode, opening.writes);
    leader.pending_unlinks.wait_applied(&opening.inode).await;
    Ok(())
}

impl Operation for ReleaseRequest {
    type Reply = ReleaseResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        unblocks_others: true,
        ..Verb::leader(Access::Authenticated, RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
    }
}

impl LeaderOperation for ReleaseRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader;
        if leader
            .open_files
            .silence(self.session, leader.now())
            .is_none()
        {
            return Ok(ReleaseResponse {});
        }
        if self.opened_ids.len().max(self.finished_ids.len()) > MAX_OPENED_IDS {
            let message =
                format!("more than {MAX_OPENED_IDS} opened files or finished ones in one request");
            return Err(refuse::invalid(message));
        }
        if !self.finished_ids.is_empty() {
            let ids = self.finished_ids.clone();
            Box::pin(super::finish::reported(
                leader,
                ctx.proposer,
                self.session,
                ids,
            ))
            .await?;
        }
        for object in &self.opened_ids {
            leader.open_files.opened_for_reading(self.session, *object);
        }
        if self.object_ids.is_empty() {
            return Ok(ReleaseResponse {});
        }
        for object in &self.object_ids {
            leader.open_files.released(self.session, *object);
        }
        ctx.grantor.released(self.session, &self.object_ids);
        let released = self.object_ids.clone();
        Orphans::new(leader, ctx.proposer)
            .release(self.session, released)
            .await?;
        Ok(ReleaseResponse {})
    }
}
