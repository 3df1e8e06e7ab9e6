//! Open and Release: the leader's record of open files.

use ozone_proto::namespace::{OpenRequest, OpenResponse, ReleaseRequest, ReleaseResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::Grantor;
use crate::leader::grants::Leasable;
use crate::ops::operation::{
    ContentAccess, LeaderOperation, Operation, ReadOperation, RowBound, Serve, Visitor,
};
use crate::ops::session::orphans::Orphans;
use crate::state::principal::Principal;
use crate::state::reads::inode;
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Maximum number of opens that one Release reports.
const MAX_OPENED_IDS: usize = 1000;

impl Operation for OpenRequest {
    type Reply = OpenResponse;

    fn access(&self) -> Access<'_> {
        match self.write {
            true => Access::Right(Right::Write),
            false => Access::Right(Right::Read),
        }
    }

    fn needed_by(&self) -> Mounts {
        if self.write {
            Mounts::Writable
        } else {
            Mounts::All
        }
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Session(self.session));
        visit(Target::Inode(self.r#ref.as_ref()));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }

    fn content_access(&self) -> Option<ContentAccess> {
        Some(ContentAccess::All)
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(&mut reply.inode))
    }

    fn grant_delegations(&self, reply: &mut Self::Reply, grantor: &Grantor<'_>) {
        grantor.opened(reply.inode.as_mut(), self.write);
    }
}

impl ReadOperation for OpenRequest {
    fn opens(&self) -> Option<(u64, u64)> {
        Some((self.session, self.r#ref.as_ref()?.object_id))
    }

    async fn prepare_read(&mut self, leader: &Leader, principal: Option<&Principal>) -> Result<()> {
        leader
            .open_files
            .refresh_location(self.r#ref.as_mut(), principal);
        let Some(inode) = &self.r#ref else {
            return Ok(());
        };
        if self.session != 0
            && leader
                .open_files
                .keep_alive(self.session, leader.now())
                .is_none()
        {
            return Err(refuse::session(self.session));
        }
        // Before the read, so that a concurrent unlink keeps the inode for this session.
        leader
            .open_files
            .hold(self.session, inode.object_id, self.write);
        leader.pending_unlinks.wait_applied(&inode.object_id).await;
        Ok(())
    }

    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        inode::open(self, rows)
    }
}

impl Operation for ReleaseRequest {
    type Reply = ReleaseResponse;

    fn access(&self) -> Access<'_> {
        Access::Authenticated
    }

    fn needed_by(&self) -> Mounts {
        Mounts::All
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Session(self.session));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }

    fn unblocks_others(&self) -> bool {
        true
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
        if self.opened_ids.len() > MAX_OPENED_IDS {
            let message = format!("more than {MAX_OPENED_IDS} opened files in one request");
            return Err(refuse::invalid(message));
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
