//! The state and the checks that the handlers of all operations share.

pub(crate) mod deletions;
pub(crate) mod query_params;
mod settings;

use ozone_admission::Admission;
use ozone_client::Objects;
use ozone_client::wire::om::BucketLayoutProto;
use ozone_gateway::Memory;
use s3s::{S3Request, S3Response, S3Result};

use crate::auth::users::Users;
use crate::error::to_s3_error;
use crate::gateway::deletions::Deletions;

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
    /// The turns of the tokens that wait for the OM, by the address of their senders.
    pub(crate) exchanges: Admission,
    /// The streams of events, by their users.
    pub(crate) streams: Admission,
}

pub(crate) type HandlerResult<T> = S3Result<S3Response<T>>;

impl Gateway {
    /// Returns the memory of the caller of `objects`.
    pub(crate) fn memory_of(&self, objects: &Objects) -> Memory {
        self.memory.of(&objects.identity().0)
    }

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
        let info = objects
            .as_process()
            .bucket_properties(&self.volume, bucket)
            .await;
        if info.map_err(to_s3_error)?.owner.as_ref() == Some(owner) {
            return Ok(());
        }
        Err(s3s::s3_error!(
            AccessDenied,
            "the bucket owner does not match x-amz-expected-bucket-owner"
        ))
    }
}
