//! ListKeys and ListObjects: one page of the keys of a bucket.

use ozone_proto::om::{ListKeysRequest, ListKeysResponse, ListObjectsRequest, ListObjectsResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::leader::grants::Leasable;
use crate::ops::operation::{ContentAccess, Operation, ReadOperation, RowBound, Visitor};
use crate::state::reads::{keys, objects};
use crate::state::snapshots;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for ListKeysRequest {
    type Reply = ListKeysResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::List)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Key(
            &self.volume_name,
            &self.bucket_name,
            self.prefix(),
        ));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }

    fn content_access(&self) -> Option<ContentAccess> {
        Some(ContentAccess::All)
    }
}

impl ReadOperation for ListKeysRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        keys::list(self, rows)
    }

    fn read_snapshot(&mut self, bucket: (&str, &str), rows: &impl Rows) -> Result<Self::Reply> {
        snapshots::reads::keys(self, bucket, rows)
    }
}

impl Operation for ListObjectsRequest {
    type Reply = ListObjectsResponse;

    fn s3_action(&self) -> Option<&'static str> {
        self.versions().then_some("listbucketversions")
    }

    fn access(&self) -> Access<'_> {
        let is_lookup =
            self.inodes() && self.limit() == 1 && self.after().is_empty() && !self.versions();
        Access::Right(if is_lookup {
            Right::ListFirst
        } else {
            Right::List
        })
    }

    fn needed_by(&self) -> Mounts {
        if self.versions() {
            Mounts::None
        } else {
            Mounts::All
        }
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Key(
            &self.volume_name,
            &self.bucket_name,
            self.prefix(),
        ));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }

    fn content_access(&self) -> Option<ContentAccess> {
        Some(ContentAccess::All)
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        let root = reply.root?;
        let inodes = reply
            .objects
            .iter_mut()
            .filter_map(|object| object.inode.as_mut());
        Some(Leasable::entries(Some(&root), inodes).with_absence(reply.leased.insert(false)))
    }
}

impl ReadOperation for ListObjectsRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        objects::list(self, rows)
    }

    fn read_snapshot(&mut self, bucket: (&str, &str), rows: &impl Rows) -> Result<Self::Reply> {
        snapshots::reads::objects(self, bucket, rows)
    }
}
