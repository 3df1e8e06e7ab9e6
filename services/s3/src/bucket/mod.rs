//! Bucket operations. All buckets are in the gateway's volume, which is created with the first bucket.

mod controls;
pub(crate) mod list;
pub(crate) mod listen;
mod tagging;
pub(crate) mod versions;

use ozone_client::objects::{NewBucket, Page};
use ozone_client::wire::om::Status;
use ozone_client::wire::settings::{BucketSetting, ObjectLock};
use ozone_client::{ClientError, Objects};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::auth::grants::Holder;
use crate::auth::region::REGION;
use crate::body::xml_digests;
use crate::error::to_s3_error;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::fields::{owner, timestamp};

/// Buckets per OM request.
const PAGE_SIZE: u32 = 1000;

fn has_status(error: &ClientError, status: Status) -> bool {
    error.om_status() == Some(status)
}

impl Gateway {
    pub(crate) async fn buckets_list(
        &self,
        request: S3Request<ListBucketsInput>,
    ) -> HandlerResult<ListBucketsOutput> {
        let objects = self.objects(&request).await?;
        let input = &request.input;
        let limit = input.max_buckets.and_then(|n| u32::try_from(n).ok());
        let limit = limit.unwrap_or(u32::MAX) as usize;
        let mut page = Page {
            prefix: input.prefix.clone().unwrap_or_default(),
            start: input.continuation_token.clone().unwrap_or_default(),
            limit: PAGE_SIZE,
        };
        let mut found = Vec::new();
        loop {
            let buckets = match objects.list_bucket_properties(&self.volume, &page).await {
                Err(error) if has_status(&error, Status::VolumeNotFound) => Vec::new(),
                listed => listed.map_err(to_s3_error)?,
            };
            let full = buckets.len() == PAGE_SIZE as usize;
            if let Some(last) = buckets.last() {
                page.start.clone_from(&last.bucket_name);
            }
            found.extend(buckets.into_iter().filter(|it| !it.is_foreign()));
            if !full || found.len() > limit {
                break;
            }
        }
        let more = found.len() > limit;
        found.truncate(limit);
        let last = found.last().map(|bucket| bucket.bucket_name.clone());
        let bucket = |info: ozone_client::wire::om::BucketInfo| Bucket {
            creation_date: info.creation_time.map(timestamp),
            name: Some(info.bucket_name),
            ..Default::default()
        };
        Ok(S3Response::new(ListBucketsOutput {
            buckets: Some(found.into_iter().map(bucket).collect()),
            continuation_token: last.filter(|_| more),
            owner: Some(owner(objects.user())),
            prefix: request.input.prefix,
        }))
    }

    pub(crate) async fn bucket_create(
        &self,
        request: S3Request<CreateBucketInput>,
    ) -> HandlerResult<CreateBucketOutput> {
        xml_digests::verify(&request)?;
        let objects = self.objects(&request).await?;
        let bucket = &request.input.bucket;
        let has_lock = request.input.object_lock_enabled_for_bucket == Some(true);
        let settings = request.input.create_bucket_configuration.as_ref();
        if settings.is_some_and(|it| it.bucket.is_some() || it.location.is_some()) {
            return Err(s3_error!(
                NotImplemented,
                "directory buckets are not implemented"
            ));
        }
        let lock = has_lock.then(|| BucketSetting::from(ObjectLock::default()));
        let ownership = controls::initial_ownership(&request.input)?;
        let tags = tagging::initial(&request)?;
        let mut new = NewBucket {
            layout: Some(self.layout),
            acls: Holder::Bucket.initial(&request.headers)?,
            settings: lock.into_iter().chain(ownership).chain(tags).collect(),
            ..Default::default()
        };
        let is_plain = new.acls.is_none()
            && new.settings.is_empty()
            && request.input.create_bucket_configuration.is_none();
        if new.acls.is_none() {
            // As at Amazon, the bucket is private. The OM's default would open it to the owner's primary group.
            (new.acls, new.prefers_default_acl) = (Some(Vec::new()), true);
        }
        match self.create_with_volume(&objects, bucket, new).await {
            Err(error) if has_status(&error, Status::BucketAlreadyExists) => {
                self.check_existing(&objects, bucket, is_plain).await?;
            }
            created => created.map_err(to_s3_error)?,
        }
        Ok(S3Response::new(CreateBucketOutput {
            location: Some(format!("/{bucket}")),
            bucket_arn: None,
        }))
    }

    async fn create_with_volume(
        &self,
        objects: &Objects,
        bucket: &str,
        new: NewBucket,
    ) -> Result<(), ClientError> {
        match objects
            .create_bucket(&self.volume, bucket, new.clone())
            .await
        {
            Err(error) if has_status(&error, Status::VolumeNotFound) => {}
            created => return created,
        }
        let own = self.users.gateway_client().objects();
        own.accounts().ensure_s3_volume(&self.volume).await?;
        objects.create_bucket(&self.volume, bucket, new).await
    }

    /// As in us-east-1, the owner may create a bucket again. That changes nothing, so the request must have no settings.
    async fn check_existing(
        &self,
        objects: &Objects,
        bucket: &str,
        is_plain: bool,
    ) -> S3Result<()> {
        let info = objects
            .as_process()
            .bucket_properties(&self.volume, bucket)
            .await
            .map_err(to_s3_error)?;
        match info.owner.as_deref() == Some(objects.user()) {
            true if is_plain => Ok(()),
            true => Err(s3_error!(
                BucketAlreadyOwnedByYou,
                "Your previous request to create the named bucket succeeded and you already own it"
            )),
            // As for the users of one account at Amazon. rclone creates the bucket of each upload, and accepts only this error.
            false if self.is_shared(objects, bucket).await => Err(s3_error!(
                BucketAlreadyOwnedByYou,
                "The bucket already exists, and is shared with you"
            )),
            false => Err(s3_error!(
                BucketAlreadyExists,
                "The requested bucket name is not available: another user owns it"
            )),
        }
    }

    /// Returns whether the caller's list of buckets shows this one.
    async fn is_shared(&self, objects: &Objects, bucket: &str) -> bool {
        let page = Page {
            prefix: bucket.to_owned(),
            start: String::new(),
            limit: 1,
        };
        let listed = objects.list_bucket_properties(&self.volume, &page).await;
        let mut listed = listed.into_iter().flatten();
        listed.any(|it| it.bucket_name == bucket && it.is_foreign == Some(false))
    }

    pub(crate) async fn bucket_head(
        &self,
        request: S3Request<HeadBucketInput>,
    ) -> HandlerResult<HeadBucketOutput> {
        let input = &request.input;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let objects = objects.for_s3_action("listbucket");
        let info = objects.bucket_properties(&self.volume, &input.bucket).await;
        info.map_err(to_s3_error)?;
        Ok(S3Response::new(HeadBucketOutput {
            bucket_region: Some(REGION.to_owned()),
            ..Default::default()
        }))
    }

    pub(crate) async fn bucket_delete(
        &self,
        request: S3Request<DeleteBucketInput>,
    ) -> HandlerResult<DeleteBucketOutput> {
        let input = &request.input;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let deleted = objects.delete_bucket_with_uploads(&self.volume, &input.bucket);
        deleted.await.map_err(to_s3_error)?;
        Ok(S3Response::new(DeleteBucketOutput {}))
    }

    pub(crate) async fn bucket_location(
        &self,
        request: S3Request<GetBucketLocationInput>,
    ) -> HandlerResult<GetBucketLocationOutput> {
        let input = &request.input;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let info = objects
            .for_s3_action("getbucketlocation")
            .bucket_properties(&self.volume, &input.bucket)
            .await;
        info.map_err(to_s3_error)?;
        // An empty location constraint means us-east-1.
        Ok(S3Response::new(GetBucketLocationOutput::default()))
    }
}
