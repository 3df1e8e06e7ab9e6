//! ListKeys and ListObjects: one page of the keys of a bucket.

use ozone_proto::om::{ListKeysRequest, ListKeysResponse, ListObjectsRequest, ListObjectsResponse};

use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::operation::{
    ContentAccess, Operation, ReadOperation, Rights, RowBound, Targets, Verb,
};
use crate::state::reads::{keys, objects};
use crate::state::snapshots;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for ListKeysRequest {
    type Reply = ListKeysResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::Sizes),
        ..Verb::read(Access::Right(Right::List), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Key(
            &self.volume_name,
            &self.bucket_name,
            self.prefix(),
        ));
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
    const VERB: Verb = Verb {
        content: Some(ContentAccess::Sizes),
        ..Verb::read(Access::Right(Right::List), RowBound::Limited)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            s3_action: self.versions().then_some("listbucketversions"),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Key(
            &self.volume_name,
            &self.bucket_name,
            self.prefix(),
        ));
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
