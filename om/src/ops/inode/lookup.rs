//! Lookup and Locate: find an inode by name or by object id.

use bytes::Bytes;
use ozone_model::prefixes::entry_of;
use ozone_proto::namespace::{LocateRequest, LocateResponse, LookupRequest, LookupResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse};
use crate::leader::grants::Leasable;
use crate::ops::operation::{ContentAccess, Operation, ReadOperation, RowBound, Targets, Verb};
use crate::state::namespace::locations;
use crate::state::reads::inode;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for LookupRequest {
    type Reply = LookupResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        content: Some(ContentAccess::Listed),
        is_cancellable: true,
        ..Verb::read(Access::Right(Right::Stat), RowBound::Few)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Entry(self.dir.as_ref(), &self.name));
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        // A mount could not tell which keys the removal of such a directory leaves.
        if reply.hides_key {
            return None;
        }
        let dir = self.dir.map(|dir| entry_of(&dir, &self.name).0);
        Some(match &mut reply.inode {
            Some(inode) => Leasable::entries(dir.as_ref(), [inode]),
            None => Leasable::absence(dir.as_ref(), &mut reply.absence_leased),
        })
    }
}

impl ReadOperation for LookupRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        inode::lookup(self, rows)
    }
}

impl Operation for LocateRequest {
    type Reply = LocateResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        is_cancellable: true,
        ..Verb::read(Access::Right(Right::Stat), RowBound::Few)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        static NO_NAME: Bytes = Bytes::new();
        targets.name(match &self.in_snapshot {
            Some(root) if root.snapshot != 0 => Target::Entry(Some(root), &NO_NAME),
            _ => Target::ObjectId(self.object_id),
        });
        targets.need(Right::Stat, Target::ObjectId(self.object_id));
    }
}

impl ReadOperation for LocateRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let mut location = if self.accepts_keys {
            locations::locate_handle(rows, self.object_id)?
        } else {
            locations::locate(rows, self.object_id)?
        };
        if let Some(root) = self.in_snapshot {
            // A checkpoint has the rows of other buckets too.
            let dir = location
                .dir
                .as_mut()
                .filter(|dir| dir.bucket_id == root.bucket_id);
            dir.ok_or_else(|| refuse::stale(self.object_id))?.snapshot = root.snapshot;
        }
        Ok(LocateResponse {
            r#ref: Some(location),
        })
    }
}
