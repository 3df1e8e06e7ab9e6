//! Listings of multipart uploads and of their parts.

use ozone_proto::om::{
    ListMultipartUploadsRequest, ListMultipartUploadsResponse, MultipartUploadListPartsRequest,
    MultipartUploadListPartsResponse,
};

use crate::error::Result;
use crate::operation::{Access, Operation, ReadOperation, RowBound, Target, Visitor};
use crate::reads::uploads;
use crate::rows::Rows;

impl Operation for MultipartUploadListPartsRequest {
    type Reply = MultipartUploadListPartsResponse;

    fn access(&self) -> Access<'_> {
        Access::Read
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Upload(&self.volume, &self.bucket, &self.key));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for MultipartUploadListPartsRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        uploads::parts(self, rows)
    }
}

impl Operation for ListMultipartUploadsRequest {
    type Reply = ListMultipartUploadsResponse;

    fn access(&self) -> Access<'_> {
        Access::List
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::BucketMetadata(&self.volume, &self.bucket));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for ListMultipartUploadsRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        uploads::uploads(self, rows)
    }
}
