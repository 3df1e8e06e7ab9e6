//! Reads and changes the settings of a bucket for the user of a request.

use ozone_client::Objects;
use ozone_client::wire::settings::TypedSetting;
use s3s::{S3Request, S3Result};

use super::Gateway;
use crate::body::xml_digests;
use crate::error::to_s3_error;

impl Gateway {
    pub(crate) async fn setting<T: TypedSetting>(
        &self,
        request: &S3Request<impl Sized>,
        bucket: &str,
    ) -> S3Result<Option<T>> {
        let objects = self.objects_for_setting(request, bucket).await?;
        let found = objects.bucket_setting(&self.volume, bucket).await;
        found.map_err(to_s3_error)
    }

    /// Also verifies the digests of the request's body.
    pub(crate) async fn set_setting<T: TypedSetting>(
        &self,
        request: &S3Request<impl Sized>,
        bucket: &str,
        value: T,
    ) -> S3Result<()> {
        xml_digests::verify(request)?;
        let objects = self.objects_for_setting(request, bucket).await?;
        let changed = objects.set_bucket_setting(&self.volume, bucket, value);
        changed.await.map_err(to_s3_error)
    }

    pub(crate) async fn remove_setting<T: TypedSetting>(
        &self,
        request: &S3Request<impl Sized>,
        bucket: &str,
    ) -> S3Result<()> {
        let objects = self.objects_for_setting(request, bucket).await?;
        let removed = objects.remove_bucket_setting::<T>(&self.volume, bucket);
        removed.await.map_err(to_s3_error)
    }

    pub(crate) async fn objects_for_setting<I>(
        &self,
        request: &S3Request<I>,
        bucket: &str,
    ) -> S3Result<Objects> {
        let owner = request.headers.get("x-amz-expected-bucket-owner");
        let owner = owner.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
        self.objects_for_bucket(request, bucket, owner.as_ref())
            .await
    }
}
