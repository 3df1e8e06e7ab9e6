//! GetAttr: the attributes of an inode.

use ozone_model::grants::{ALL_BYTES, bytes_of};
use ozone_proto::namespace::{GetAttrRequest, GetAttrResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::leader::Leader;
use crate::leader::grants::Leasable;
use crate::ops::operation::{ContentAccess, Operation, ReadOperation, RowBound, Visitor};
use crate::state::principal::Principal;
use crate::state::reads::inode;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for GetAttrRequest {
    type Reply = GetAttrResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Stat)
    }

    fn needed_by(&self) -> Mounts {
        Mounts::All
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Inode(self.r#ref.as_ref()));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }

    fn is_cancellable(&self) -> bool {
        true
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(&mut reply.inode))
    }

    fn mark_unsent(&self, reply: &mut Self::Reply) {
        reply.shows_unsent = true;
    }

    fn content_access(&self) -> Option<ContentAccess> {
        Some(match self.for_stat {
            true => ContentAccess::Sizes,
            false => ContentAccess::Bytes(self.bytes.map_or(ALL_BYTES, bytes_of)),
        })
    }
}

impl ReadOperation for GetAttrRequest {
    async fn prepare_read(&mut self, leader: &Leader, principal: Option<&Principal>) -> Result<()> {
        leader
            .open_files
            .refresh_location(self.r#ref.as_mut(), principal);
        Ok(())
    }

    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        inode::get_attr(self, rows)
    }

    fn read_snapshot_dir(&self, rows: &impl Rows) -> Result<Self::Reply> {
        inode::snapshots_attr(self, rows)
    }
}
