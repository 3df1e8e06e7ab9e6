//! GetExtents: a range of a file's extent map and the maps of its neighbours, with block locations and tokens.

use std::borrow::Cow;

use ozone_proto::namespace::{GetExtentsRequest, GetExtentsResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::ops::operation::{Inputs, Operation, ReadOperation, RowBound, Targets, Verb};
use crate::replica::Replica;
use crate::state::principal::Principal;
use crate::state::reads::inode;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for GetExtentsRequest {
    type Reply = GetExtentsResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        ..Verb::read(Access::Right(Right::Read), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        inode::neighbours(self).for_each(|file| targets.add(Target::Inode(Some(file))));
        // The last target decides whether tags are hidden, and the reply has only this row.
        targets.add(Target::Inode(self.r#ref.as_ref()));
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Location(self.r#ref.as_mut())
    }
}

impl ReadOperation for GetExtentsRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        inode::get_extents(self, rows)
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
