//! Quota reservations of uploads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ozone_client::objects::Upload;

use crate::errno::Result;
use crate::objects::writer::{ObjectWriter, State};
use crate::objects::{ObjectPath, Objects};
use crate::wire::QuotaMode;
use crate::write_back::quota_modes::QuotaModes;
use crate::write_back::quotas::Quotas;

/// Reserves quota as uploads grow.
pub(crate) struct UploadQuotas {
    quotas: Arc<Quotas>,
    objects: Arc<Objects>,
    quota_modes: Arc<QuotaModes>,
}

impl UploadQuotas {
    pub(crate) fn new(
        quotas: &Arc<Quotas>,
        objects: &Arc<Objects>,
        quota_modes: &Arc<QuotaModes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            quotas: quotas.clone(),
            objects: objects.clone(),
            quota_modes: quota_modes.clone(),
        })
    }

    /// Reserves the quota for an object of `size` bytes, so that this call gets EDQUOT and `close` does not.
    pub(crate) async fn reserve(
        &self,
        location: &ObjectPath,
        upload: &mut Upload,
        size: u64,
    ) -> Result<()> {
        let (root, quotas) = (location.bucket.root, &self.quotas);
        self.quota_modes.learn_bucket(root).await;
        let generation = quotas.generation();
        if quotas.mode(root.bucket_id) != Some(QuotaMode::Unlimited)
            && !Box::pin(upload.reserve(size)).await?
        {
            // No notice tells that a quota is gone.
            quotas.learn(root, QuotaMode::Unlimited, None, generation);
        }
        Ok(())
    }

    /// Like [`reserve`](Self::reserve), but an unlinked file needs no quota.
    pub(crate) async fn reserve_for(
        &self,
        writer: &ObjectWriter,
        upload: &mut Upload,
        size: u64,
    ) -> Result<()> {
        if writer.unlinked.load(Ordering::Relaxed) {
            upload.release().await;
            return Ok(());
        }
        self.reserve(&writer.location, upload, size).await
    }

    /// Reserves the bytes that uploads have accepted while their bucket had no quota.
    pub(crate) async fn reserve_uploads(&self, bucket: u64) {
        let reserve = async |writer: Arc<ObjectWriter>| {
            if let State::Uploading(upload, _) = &mut *writer.state.lock().await
                && let Err(error) = self.reserve_for(&writer, upload, upload.size()).await
            {
                tracing::warn!(key = writer.location.path, %error, "cannot reserve quota for an upload");
            }
        };
        futures::future::join_all(self.objects.uploads_in(bucket).into_iter().map(reserve)).await;
    }
}
