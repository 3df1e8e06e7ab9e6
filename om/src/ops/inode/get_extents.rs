//! GetExtents: a range of a file's extent map and the maps of its neighbours, with block locations and tokens.

use std::borrow::Cow;

use ozone_proto::namespace::{GetExtentsRequest, GetExtentsResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::leader::Leader;
use crate::ops::operation::{Operation, ReadOperation, RowBound, Visitor};
use crate::replica::Replica;
use crate::state::principal::Principal;
use crate::state::reads::inode;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for GetExtentsRequest {
    type Reply = GetExtentsResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Read)
    }

    fn needed_by(&self) -> Mounts {
        Mounts::All
    }

    fn targets(&self, visit: Visitor<'_>) {
        inode::neighbours(self).for_each(|file| visit(Target::Inode(Some(file))));
        // The last target decides whether tags are hidden, and the reply has only this row.
        visit(Target::Inode(self.r#ref.as_ref()));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for GetExtentsRequest {
    async fn prepare_read(&mut self, leader: &Leader, principal: Option<&Principal>) -> Result<()> {
        leader
            .open_files
            .refresh_location(self.r#ref.as_mut(), principal);
        Ok(())
    }

    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        inode::get_extents(self, rows)
    }

    fn extent_map<'r>(&self, reply: &'r mut Self::Reply) -> Option<&'r mut GetExtentsResponse> {
        Some(reply)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        principal: Option<&Principal>,
    ) -> Result<()> {
        let fresh = self.fresh_locations;
        let mut extents = Cow::Borrowed(&reply.extents[..]);
        for file in &reply.neighbours {
            extents.to_mut().extend_from_slice(&file.extents);
        }
        reply.locations = replica.blocks.locate(&extents, fresh, principal).await?;
        Ok(())
    }
}
