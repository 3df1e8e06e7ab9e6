//! GetAttr: the attributes of an inode.

use ozone_model::grants::{ALL_BYTES, bytes_of};
use ozone_proto::namespace::{GetAttrRequest, GetAttrResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::leader::grants::Leasable;
use crate::ops::operation::{
    ContentAccess, Inputs, Operation, Plan, ReadOperation, RowBound, Targets, Verb,
};
use crate::state::reads::inode;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for GetAttrRequest {
    type Reply = GetAttrResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        is_cancellable: true,
        ..Verb::read(Access::Right(Right::Stat), RowBound::Few)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Inode(self.r#ref.as_ref()));
    }

    fn plan(&self) -> Plan {
        Plan {
            content: Some(match self.for_stat {
                true => ContentAccess::Sizes,
                false => ContentAccess::Bytes(self.bytes.map_or(ALL_BYTES, bytes_of)),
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
}

impl ReadOperation for GetAttrRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        inode::get_attr(self, rows)
    }
}
