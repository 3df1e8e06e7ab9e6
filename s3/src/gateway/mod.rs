//! The registry of S3 operations. An operation or query parameter that is not listed here yields `NotImplemented`.

pub(crate) mod deletions;
pub(crate) mod query_params;

use ozone_client::Objects;
use ozone_client::wire::om::BucketLayoutProto;
use s3s::dto::*;
use s3s::{S3, S3Request, S3Response, S3Result};

use crate::auth::users::Users;
use crate::error::to_s3_error;
use crate::gateway::deletions::Deletions;
use crate::memory::Memory;

/// The gateway to the buckets of one volume.
#[derive(Clone)]
pub(crate) struct Gateway {
    pub(crate) users: Users,
    pub(crate) volume: String,
    /// The layout of new buckets.
    pub(crate) layout: BucketLayoutProto,
    /// The memory limit that all requests share.
    pub(crate) memory: Memory,
    pub(crate) deletions: Deletions,
}

pub(crate) type HandlerResult<T> = S3Result<S3Response<T>>;

impl Gateway {
    /// Returns a client that acts as the signing user.
    pub(crate) async fn objects<T>(&self, request: &S3Request<T>) -> S3Result<Objects> {
        self.users.objects(request).await
    }

    /// Like `objects`, but also checks the expected bucket owner.
    pub(crate) async fn objects_for_bucket<T>(
        &self,
        request: &S3Request<T>,
        bucket: &str,
        owner: Option<&String>,
    ) -> S3Result<Objects> {
        let objects = self.objects(request).await?;
        self.check_owner(&objects, bucket, owner).await?;
        Ok(objects)
    }

    /// Rejects the request if `owner` (`x-amz-expected-bucket-owner`) is set and does not own the bucket.
    pub(crate) async fn check_owner(
        &self,
        objects: &Objects,
        bucket: &str,
        owner: Option<&String>,
    ) -> S3Result<()> {
        let Some(owner) = owner else { return Ok(()) };
        let info = objects.as_process().info_bucket(&self.volume, bucket).await;
        if info.map_err(to_s3_error)?.owner.as_ref() == Some(owner) {
            return Ok(());
        }
        Err(s3s::s3_error!(
            AccessDenied,
            "the bucket owner does not match x-amz-expected-bucket-owner"
        ))
    }
}

/// Dispatches each operation to a method of [`Gateway`] and records its supported query parameters. The operations
/// after `+` have no method, because [`crate::object::read`] routes them.
macro_rules! operations {
    ($($name:ident($input:ty) -> $output:ty => $method:ident [$($parameter:literal)*];)*
     + $($other:literal [$($of_other:literal)*];)*) => {
        #[async_trait::async_trait]
        impl S3 for Gateway {
            $(async fn $name(&self, request: S3Request<$input>) -> HandlerResult<$output> {
                self.$method(request).await
            })*
        }

        /// The input type name and the supported query parameters of each operation.
        pub(crate) const OPERATIONS: &[(&str, &[&str])] = &[
            $((stringify!($input), &[$($parameter),*]),)*
            $(($other, &[$($of_other),*]),)*
        ];
    };
}

operations! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput => buckets_list
        ["max-buckets" "continuation-token" "prefix"];
    create_bucket(CreateBucketInput) -> CreateBucketOutput => bucket_create [];
    head_bucket(HeadBucketInput) -> HeadBucketOutput => bucket_head [];
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput => bucket_delete [];
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput => bucket_location ["location"];
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput => bucket_versioning ["versioning"];
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput => bucket_acl_get ["acl"];
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput => bucket_acl_put ["acl"];
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput => object_acl_get ["acl" "versionId"];
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput => object_acl_put ["acl" "versionId"];
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput => policy_get ["policy"];
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput => policy_status ["policyStatus"];
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput => policy_put ["policy"];
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput => policy_delete ["policy"];
    list_objects(ListObjectsInput) -> ListObjectsOutput => objects_list
        ["prefix" "delimiter" "marker" "max-keys" "encoding-type"];
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output => objects_list_v2
        ["list-type" "prefix" "delimiter" "start-after" "continuation-token" "max-keys" "encoding-type" "fetch-owner"];
    put_object(PutObjectInput) -> PutObjectOutput => object_put [];
    delete_object(DeleteObjectInput) -> DeleteObjectOutput => object_delete ["versionId"];
    copy_object(CopyObjectInput) -> CopyObjectOutput => object_copy [];
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput => tagging_put ["tagging" "versionId"];
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput => tagging_get ["tagging" "versionId"];
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput => tagging_delete
        ["tagging" "versionId"];
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput => multipart_create ["uploads"];
    upload_part(UploadPartInput) -> UploadPartOutput => multipart_part ["partNumber" "uploadId"];
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput => multipart_copy ["partNumber" "uploadId"];
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput => multipart_complete
        ["uploadId"];
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput => multipart_abort ["uploadId"];
    list_parts(ListPartsInput) -> ListPartsOutput => multipart_parts ["uploadId" "max-parts" "part-number-marker"];
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput => multipart_list
        ["uploads" "prefix" "delimiter" "encoding-type" "key-marker" "upload-id-marker" "max-uploads"];
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput => objects_delete ["delete"];
    + "GetObjectInput"
        ["versionId" "partNumber" "response-content-type" "response-content-language" "response-expires"
         "response-cache-control" "response-content-disposition" "response-content-encoding"];
    "HeadObjectInput"
        ["versionId" "partNumber" "response-content-type" "response-content-language" "response-expires"
         "response-cache-control" "response-content-disposition" "response-content-encoding"];
}
