//! ReadDir: one page of a directory.

use ozone_model::prefixes::listed_by;
use ozone_proto::namespace::{ReadDirRequest, ReadDirResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::leader::grants::Leasable;
use crate::ops::operation::{ContentAccess, Operation, ReadOperation, RowBound, Visitor};
use crate::state::reads::listing;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for ReadDirRequest {
    type Reply = ReadDirResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::List)
    }

    fn needed_by(&self) -> Mounts {
        Mounts::All
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Listing(self));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }

    fn content_access(&self) -> Option<ContentAccess> {
        Some(ContentAccess::Listing)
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

    fn read_snapshot_dir(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::read_snapshots(self, rows)
    }
}
