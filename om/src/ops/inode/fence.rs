//! Fence, which only leaders of release 0.4.0 propose: voids the writes that a mount has buffered for a file
//! ([`crate::state::content::fencing`]).

use ozone_proto::namespace::{FenceRequest, FenceResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Visitor, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::fencing;
use crate::state::namespace;
use crate::state::target::Target;

impl Operation for FenceRequest {
    type Reply = FenceResponse;

    fn access(&self) -> Access<'_> {
        Access::Internal
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Inode(self.r#ref.as_ref()));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl WriteOperation for FenceRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

/// Applies the request. Content and times stay, so snapshot diffs do not list the file.
pub fn apply(request: &FenceRequest, apply: &mut Apply<'_>) -> Result<FenceResponse> {
    let (location, _) = namespace::ref_of(request.r#ref.as_ref())?;
    let mut found = namespace::find(apply, location)?;
    fencing::check_and_stamp(&mut found.row.content_stamp, None, apply.command)?;
    found.row.update_id = apply.index;
    apply.inode_changed(found.row.object_id);
    apply.store_unchanged(&found.slot, found.row)?;
    Ok(FenceResponse {})
}
