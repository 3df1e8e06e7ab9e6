//! Listings of multipart uploads and of their parts.

use ozone_proto::om::{
    ListMultipartUploadsRequest, ListMultipartUploadsResponse, MultipartUploadListPartsRequest,
    MultipartUploadListPartsResponse,
};

use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, RowBound, Targets, Verb};
use crate::replica::Replica;
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::state::reads::uploads;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for MultipartUploadListPartsRequest {
    type Reply = MultipartUploadListPartsResponse;
    const VERB: Verb = Verb {
        s3_action: Some("listmultipartuploadparts"),
        ..Verb::read(Access::Right(Right::Put), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Upload(&self.volume, &self.bucket, &self.key));
    }
}

impl ReadOperation for MultipartUploadListPartsRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        uploads::parts(self, rows)
    }

    /// The ETags of the parts are digests of their content.
    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        principal: Option<&Principal>,
    ) -> Result<()> {
        let (Some(principal), Some(owner)) = (principal.cloned(), reply.owner.clone()) else {
            return Ok(());
        };
        let (volume, bucket) = (self.volume.clone(), self.bucket.clone());
        replica
            .read_cached(move |rows| {
                principal.check_uploader(rows, &namespace::bucket(rows, &volume, &bucket)?, &owner)
            })
            .await
    }
}

impl Operation for ListMultipartUploadsRequest {
    type Reply = ListMultipartUploadsResponse;
    const VERB: Verb = Verb {
        s3_action: Some("listbucketmultipartuploads"),
        ..Verb::read(Access::Right(Right::List), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl ReadOperation for ListMultipartUploadsRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        uploads::uploads(self, rows)
    }
}
