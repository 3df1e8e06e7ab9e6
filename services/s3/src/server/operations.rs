//! The registry of S3 operations. An operation or query parameter that is not listed here yields `NotImplemented`.

use http::Uri;
use s3s::dto::*;
use s3s::{S3, S3ErrorCode, S3Request, S3Result};

use crate::error::error_with_message;
use crate::form::Signer;
use crate::gateway::query_params::check_parameters;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::{address, xml};
use crate::server::raw_headers;

/// Adds the path-style URI and the [`Signer`], which `s3s` does not know.
fn completed<T>(mut request: S3Request<T>) -> S3Request<T> {
    raw_headers::restore(&mut request);
    request.uri = address::path_style(&request.uri, &request.extensions);
    if let Some(Signer(signer)) = request.extensions.remove() {
        request.credentials = Some(signer);
    }
    request
}

/// Dispatches each operation to a method of [`Gateway`] and records its supported query parameters. The operations
/// after `+` have no method, because [`super::route`] routes them. Braces list the fields of the output that may hold
/// control characters: see [`xml::keep_document`].
macro_rules! operations {
    ($($name:ident($input:ty) -> $output:ty => $method:ident [$($parameter:literal)*] $({$($text:ident)+})?;)*
     + $($other:literal [$($of_other:literal)*];)*) => {
        #[ozone_macros::boxed_async]
        impl S3 for Gateway {
            $(async fn $name(&self, request: S3Request<$input>) -> HandlerResult<$output> {
                let response = self.$method(completed(request)).await;
                $(let response = response.and_then(|mut response| {
                    xml::keep_document(&mut response)?;
                    $(response.output.$text = Default::default();)+
                    Ok(response)
                });)?
                response
            })*
        }

        /// The input type name and the supported query parameters of each operation.
        const OPERATIONS: &[(&str, &[&str])] = &[
            $((stringify!($input), &[$($parameter),*]),)*
            $(($other, &[$($of_other),*]),)*
        ];
    };
}

operations! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput => buckets_list
        ["max-buckets" "continuation-token" "prefix"] {prefix continuation_token};
    create_bucket(CreateBucketInput) -> CreateBucketOutput => bucket_create [];
    head_bucket(HeadBucketInput) -> HeadBucketOutput => bucket_head [];
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput => bucket_delete [];
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput => bucket_location ["location"];
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput => versioning_get ["versioning"];
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput => versioning_put ["versioning"];
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput => bucket_acl_get ["acl"];
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput => bucket_acl_put ["acl"];
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput => encryption_delete ["encryption"];
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput => object_acl_get ["acl" "versionId"];
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput => object_acl_put ["acl" "versionId"];
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput => policy_get ["policy"];
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput => policy_status ["policyStatus"];
    get_bucket_ownership_controls(GetBucketOwnershipControlsInput) -> GetBucketOwnershipControlsOutput
        => ownership_get ["ownershipControls"];
    put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput
        => ownership_put ["ownershipControls"];
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput) -> DeleteBucketOwnershipControlsOutput
        => ownership_delete ["ownershipControls"];
    get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput
        => public_block_get ["publicAccessBlock"];
    put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput
        => public_block_put ["publicAccessBlock"];
    delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput
        => public_block_delete ["publicAccessBlock"];
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput => policy_put ["policy"];
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput => policy_delete ["policy"];
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput => cors_get ["cors"] {cors_rules};
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput => cors_put ["cors"];
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput => cors_delete ["cors"];
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput)
        -> GetBucketNotificationConfigurationOutput => notification_get ["notification"]
        {lambda_function_configurations queue_configurations topic_configurations};
    put_bucket_notification_configuration(PutBucketNotificationConfigurationInput)
        -> PutBucketNotificationConfigurationOutput => notification_put ["notification"];
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput => bucket_tagging_get ["tagging"] {tag_set};
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput => bucket_tagging_put ["tagging"];
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput => bucket_tagging_delete ["tagging"];
    list_objects(ListObjectsInput) -> ListObjectsOutput => objects_list
        ["prefix" "delimiter" "marker" "max-keys" "encoding-type"]
        {contents common_prefixes prefix delimiter marker next_marker};
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output => objects_list_v2
        ["list-type" "prefix" "delimiter" "start-after" "continuation-token" "max-keys" "encoding-type" "fetch-owner"]
        {contents common_prefixes prefix delimiter start_after continuation_token};
    put_object(PutObjectInput) -> PutObjectOutput => object_put [];
    delete_object(DeleteObjectInput) -> DeleteObjectOutput => object_delete ["versionId"];
    copy_object(CopyObjectInput) -> CopyObjectOutput => object_copy [];
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput => tagging_put ["tagging" "versionId"];
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput => tagging_get ["tagging" "versionId"]
        {tag_set};
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput => tagging_delete
        ["tagging" "versionId"];
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput) -> PutBucketLifecycleConfigurationOutput
        => lifecycle_put ["lifecycle"];
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput) -> GetBucketLifecycleConfigurationOutput
        => lifecycle_get ["lifecycle"] {rules};
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput
        => lifecycle_delete ["lifecycle"];
    put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput
        => object_lock_put ["object-lock"];
    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput
        => object_lock_get ["object-lock"];
    put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput
        => retention_put ["retention" "versionId"];
    get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput
        => retention_get ["retention" "versionId"];
    put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput
        => legal_hold_put ["legal-hold" "versionId"];
    get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput
        => legal_hold_get ["legal-hold" "versionId"];
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput => multipart_create ["uploads"]
        {key};
    upload_part(UploadPartInput) -> UploadPartOutput => multipart_part ["partNumber" "uploadId"];
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput => multipart_copy ["partNumber" "uploadId"];
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput => multipart_complete
        ["uploadId"] {key};
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput => multipart_abort ["uploadId"];
    list_parts(ListPartsInput) -> ListPartsOutput => multipart_parts ["uploadId" "max-parts" "part-number-marker"]
        {key};
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput => multipart_list
        ["uploads" "prefix" "delimiter" "encoding-type" "key-marker" "upload-id-marker" "max-uploads"]
        {uploads common_prefixes prefix delimiter key_marker next_key_marker upload_id_marker next_upload_id_marker};
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput => objects_delete ["delete"] {deleted errors};
    + "GetObjectInput"
        ["versionId" "partNumber" "response-content-type" "response-content-language" "response-expires"
         "response-cache-control" "response-content-disposition" "response-content-encoding"];
    "ListObjectAnnotationsInput" ["annotation" "versionId" "annotation-prefix" "max-annotation-results"];
    "ListenBucketNotificationInput" ["events" "prefix" "suffix" "ping"];
    "GetBucketEncryptionInput" ["encryption"];
    "PutBucketEncryptionInput" ["encryption"];
    "GetObjectAttributesInput" ["attributes" "versionId"];
    "ListObjectVersionsInput"
        ["versions" "prefix" "delimiter" "key-marker" "version-id-marker" "continuation-token" "max-keys" "encoding-type"];
    "HeadObjectInput"
        ["versionId" "partNumber" "response-content-type" "response-content-language" "response-expires"
         "response-cache-control" "response-content-disposition" "response-content-encoding"];
}

/// Returns the name and the query parameters of a supported operation.
pub(super) fn find(operation: &str) -> Option<(&'static str, &'static [&'static str])> {
    OPERATIONS.iter().find_map(|&(input, known)| {
        let name = input.strip_suffix("Input")?;
        (name == operation).then_some((name, known))
    })
}

/// Rejects an operation or query parameter that is not in [`OPERATIONS`].
pub(crate) fn check(operation: &str, uri: &Uri) -> S3Result<()> {
    let Some((_, known)) = find(operation) else {
        let message = format!("{operation} is not implemented");
        return Err(error_with_message(S3ErrorCode::NotImplemented, message));
    };
    check_parameters(operation, known, uri)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(operation: &str, target: &str) -> bool {
        check(operation, &target.parse().unwrap()).is_err()
    }

    #[test]
    fn unsupported_operations_and_parameters_are_rejected() {
        for (operation, target) in [
            ("PutObject", "/b/k"),
            ("PutObject", "/b/k?x-id=PutObject"),
            ("PutObject", "/b/k?X-Amz-Signature=0&x-amz-meta-a=b"),
            ("GetObject", "/b/k?versionId=null&response-expires=x"),
            ("UploadPart", "/b/k?partNumber=1&uploadId=x"),
            ("ListObjectsV2", "/b?list-type=2&fetch-owner=true&prefix=a"),
            ("GetBucketLocation", "/b?location"),
            ("DeleteBucket", "/b"),
            ("ListObjectsV2", "/b?list-type=2&metadata=true"),
        ] {
            assert!(!refused(operation, target), "{operation} {target}");
        }
        for (operation, target) in [
            ("PutObject", "/b/k?partNumber=1"),
            ("PutObject", "/b/k?uploadId=x"),
            ("PutObject", "/b/k?versionId=abc"),
            ("PutObject", "/b/k?%61ppend"),
            ("PutObject", "/b/k?x-amz-meta-a=b"),
            ("DeleteBucket", "/b?metadataConfiguration"),
            ("DeleteObject", "/b/k?annotation"),
            ("GetObject", "/b/k?annotation"),
            ("PutBucketWebsite", "/b?website"),
            ("", "/b"),
        ] {
            assert!(refused(operation, target), "{operation} {target}");
        }
    }
}
