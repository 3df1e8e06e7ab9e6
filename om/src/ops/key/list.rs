//! ListKeys and ListObjects: one page of the keys of a bucket.

use ozone_proto::om::{ListKeysRequest, ListKeysResponse, ListObjectsRequest, ListObjectsResponse};

use crate::access::rights::{Access, Right};
use crate::error::Result;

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
        Some(ContentAccess::Sizes)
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
        Some(ContentAccess::Sizes)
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
