//! Multipart uploads, tags, and server-side copies, which share blocks where they can.

use std::ops::Range;

use ozone_model::Redundancy;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{
    CopyKeyRequest, CopyKeyResponse, KeyArgs, ListMultipartUploadsRequest,
    ListMultipartUploadsResponse, MultipartCommitUploadPartRequest, MultipartInfoInitiateRequest,
    MultipartUploadAbortRequest, MultipartUploadCompleteRequest, MultipartUploadCompleteResponse,
    MultipartUploadListPartsRequest, MultipartUploadListPartsResponse, Part,
    PutObjectTaggingRequest, Status,
};

use super::s3::{S3Key, pairs};
use super::upload::Upload;
use super::{KeyName, Objects, call, call_until_resolved};
use crate::{ClientError, Result};

/// Page size for listing the uploads of a bucket that is being deleted.
const UPLOADS_PAGE_SIZE: u32 = 1000;

/// The source of a copy.
#[derive(Debug, Clone, Copy)]
pub struct CopyFrom<'a> {
    /// The source key.
    pub name: KeyName<'a>,
    /// If set, the copy fails unless the source has this ETag.
    pub etag: Option<&'a str>,
    /// Whether the request's metadata replaces the source's.
    pub replace_metadata: bool,
    /// Whether the request's tags replace the source's.
    pub replace_tags: bool,
}

/// Selects one page of multipart uploads.
#[derive(Debug, Clone, Default)]
pub struct UploadsPage {
    /// Only keys with this prefix.
    pub prefix: String,
    /// Only keys after this one.
    pub key_marker: String,
    /// Also the uploads of `key_marker` after this upload id.
    pub id_marker: String,
    /// Maximum number of uploads.
    pub limit: u32,
}

fn upload_args(args: KeyArgs, id: &str) -> KeyArgs {
    KeyArgs {
        multipart_upload_id: Some(id.to_owned()),
        ..args
    }
}

fn part_args(args: KeyArgs, (id, number, key): (&str, u32, &S3Key)) -> KeyArgs {
    KeyArgs {
        multipart_number: Some(number),
        ..upload_args(key.apply_to(args), id)
    }
}

impl CopyFrom<'_> {
    fn args(&self) -> KeyArgs {
        KeyArgs {
            expected_e_tag: self.etag.map(str::to_owned),
            ..self.name.args()
        }
    }
}

impl Upload {
    /// Commits the written data as a part of a multipart upload.
    pub async fn put_part(self, id: &str, number: u32, digests: &S3Key) -> Result<()> {
        let (objects, written) = self.finish().await?;
        let request = MultipartCommitUploadPartRequest {
            key_args: part_args(written.args, (id, number, digests)),
            client_id: 0,
        };
        let put = call_until_resolved!(
            objects,
            CommitMultiPartUploadRequest,
            CommitMultiPartUploadResponse,
            request
        );
        drop(written.writer);
        put.map(drop)
    }
}

impl Objects {
    /// Copies a key.
    pub async fn copy_object(
        &self,
        from: CopyFrom<'_>,
        to: KeyName<'_>,
        key: S3Key,
        replication: Option<Redundancy>,
    ) -> Result<CopyKeyResponse> {
        let request = CopyKeyRequest {
            source: from.args(),
            key_args: key.apply_to(to.args_with(replication)),
            replace_metadata: Some(from.replace_metadata),
            replace_tags: Some(from.replace_tags),
            ..Default::default()
        };
        match self.copy_key(request).await {
            Ok(copied) => Ok(copied),
            Err(error) if error.cannot_share() => {
                Box::pin(self.copy_data(from, to, key, replication)).await
            }
            Err(error) => Err(error),
        }
    }

    /// Copies a key or a range of it to `part`: upload id, part number and digests. Returns the modification time in
    /// milliseconds since the epoch.
    pub async fn copy_part(
        &self,
        (from, range): (CopyFrom<'_>, Option<Range<u64>>),
        to: KeyName<'_>,
        part: (&str, u32, &S3Key),
    ) -> Result<u64> {
        let request = CopyKeyRequest {
            source: from.args(),
            key_args: part_args(to.args(), part),
            offset: range.as_ref().map(|range| range.start),
            length: range.as_ref().map(|range| range.end - range.start),
            ..Default::default()
        };
        match self.copy_key(request).await {
            Ok(copied) => Ok(copied.modification_time()),
            Err(error) if error.cannot_share() => {
                Box::pin(self.copy_part_data((from, range), to, part)).await
            }
            Err(error) => Err(error),
        }
    }

    /// Prefers a single command, which a writer of the source cannot disturb.
    async fn copy_key(&self, request: CopyKeyRequest) -> Result<CopyKeyResponse> {
        if !request.source.key_name.starts_with(".snapshot/") {
            match self.copy_at_once(request.clone()).await {
                // The source may be too fragmented. Any other cause recurs below.
                Err(error) if error.om_status() == Some(Status::InvalidRequest) => {}
                outcome => return outcome,
            }
        }
        Box::pin(self.copy_by_pages(request)).await
    }

    async fn copy_at_once(&self, request: CopyKeyRequest) -> Result<CopyKeyResponse> {
        call_until_resolved!(self, CopyKey, CopyKey, request)
    }

    /// Sets a key's tags, and returns its version id unless that is `null`.
    pub async fn set_tags(
        &self,
        name: KeyName<'_>,
        tags: &[(String, String)],
    ) -> Result<Option<String>> {
        let request = PutObjectTaggingRequest {
            key_args: KeyArgs {
                tags: pairs(tags),
                ..name.args()
            },
        };
        call!(
            self,
            PutObjectTaggingRequest,
            PutObjectTaggingResponse,
            request
        )
        .map(|reply| reply.version_id)
    }

    /// Starts a multipart upload and returns its id.
    pub async fn begin_multipart(
        &self,
        name: KeyName<'_>,
        key: S3Key,
        replication: Option<Redundancy>,
    ) -> Result<String> {
        let request = MultipartInfoInitiateRequest {
            key_args: key.apply_to(name.args_with(replication)),
        };
        let begun = call!(
            self,
            InitiateMultiPartUploadRequest,
            InitiateMultiPartUploadResponse,
            request
        )?;
        Ok(begun.multipart_upload_id)
    }

    /// Creates a key from parts, identified by number and ETag.
    pub async fn complete_multipart(
        &self,
        name: KeyName<'_>,
        id: &str,
        (parts, key): (&[(u32, String)], S3Key),
    ) -> Result<MultipartUploadCompleteResponse> {
        let part = |(number, etag): &(u32, String)| Part {
            part_number: *number,
            part_name: String::new(),
            e_tag: Some(etag.clone()),
        };
        let request = MultipartUploadCompleteRequest {
            key_args: upload_args(key.apply_to(name.args()), id),
            parts_list: parts.iter().map(part).collect(),
        };
        call_until_resolved!(
            self,
            CompleteMultiPartUploadRequest,
            CompleteMultiPartUploadResponse,
            request
        )
    }

    /// Aborts a multipart upload.
    pub async fn abort_multipart(&self, name: KeyName<'_>, id: &str) -> Result<()> {
        let request = MultipartUploadAbortRequest {
            key_args: upload_args(name.args(), id),
        };
        call!(
            self,
            AbortMultiPartUploadRequest,
            AbortMultiPartUploadResponse,
            request
        )
        .map(drop)
    }

    /// Removes a bucket that has no keys, after aborting its incomplete multipart uploads.
    pub async fn delete_bucket_with_uploads(&self, volume: &str, bucket: &str) -> Result<()> {
        let refused = match self.delete_bucket(volume, bucket).await {
            Err(error) if error.om_status() == Some(Status::BucketNotEmpty) => error,
            deleted => return deleted,
        };
        let dir = self.bucket_dir(volume, bucket).await?;
        if !self.namespace.read_dir(dir, b"", 1).await?.0.is_empty()
            || (dir.is_object_store() && self.as_process().has_versions(volume, bucket).await?)
        {
            return Err(refused);
        }
        loop {
            let page = UploadsPage {
                limit: UPLOADS_PAGE_SIZE,
                ..Default::default()
            };
            let found = self.list_multipart(volume, bucket, page).await?;
            if found.uploads_list.is_empty() {
                return self.delete_bucket(volume, bucket).await;
            }
            for upload in found.uploads_list {
                let key = &upload.key_name;
                let name = KeyName {
                    volume,
                    bucket,
                    key,
                };
                match self.abort_multipart(name, &upload.upload_id).await {
                    // The upload was completed or aborted concurrently.
                    Err(error) if error.om_status() == Some(Status::NoSuchMultipartUploadError) => {
                    }
                    aborted => aborted?,
                }
            }
        }
    }

    /// Lists up to `limit` parts of an upload with numbers above `after`.
    pub async fn list_parts(
        &self,
        name: KeyName<'_>,
        id: &str,
        (after, limit): (u32, u32),
    ) -> Result<MultipartUploadListPartsResponse> {
        let request = MultipartUploadListPartsRequest {
            volume: name.volume.to_owned(),
            bucket: name.bucket.to_owned(),
            key: name.key.to_owned(),
            upload_id: id.to_owned(),
            part_number_marker: Some(after),
            max_parts: Some(limit),
        };
        call!(
            self,
            ListMultiPartUploadPartsRequest,
            ListMultiPartUploadPartsResponse,
            request
        )
    }

    /// Lists one page of a bucket's multipart uploads.
    pub async fn list_multipart(
        &self,
        volume: &str,
        bucket: &str,
        page: UploadsPage,
    ) -> Result<ListMultipartUploadsResponse> {
        let request = ListMultipartUploadsRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            prefix: page.prefix,
            key_marker: Some(page.key_marker),
            upload_id_marker: Some(page.id_marker),
            max_uploads: Some(page.limit),
        };
        call!(
            self,
            ListMultipartUploadsRequest,
            ListMultipartUploadsResponse,
            request
        )
    }
}
