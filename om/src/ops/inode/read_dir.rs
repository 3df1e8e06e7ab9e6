//! ReadDir: one page of a directory.

use ozone_model::prefixes::listed_by;
use ozone_proto::namespace::{ReadDirRequest, ReadDirResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::leader::grants::Leasable;
use crate::ops::operation::{ContentAccess, Operation, ReadOperation, RowBound, Targets, Verb};
use crate::state::reads::listing;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for ReadDirRequest {
    type Reply = ReadDirResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        content: Some(ContentAccess::Listing),
        ..Verb::read(Access::Right(Right::List), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Listing(self));
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        // A mount would take a directory for empty that is not.
        if reply.hides_keys {
            return None;
        }
        let entries = Leasable::entries(listed_by(self).as_ref(), &mut reply.entries);
        Some(entries.with_absence(&mut reply.leased))
    }
}

impl ReadOperation for ReadDirRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::read_dir(self, rows)
    }
}
