//! Quota reservations of uploads.

use std::sync::Arc;

use ozone_client::objects::Upload;

use crate::errno::Result;
use crate::objects::node::Node;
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

    /// Reserves the bytes that uploads have accepted while their bucket had no quota.
    pub(crate) async fn reserve_uploads(&self, bucket: u64) {
        let reserve = async |node: Arc<Node>| {
            let (location, mut content) = (node.location(), node.lock().await);
            if let Some(edit) = &mut content.edit
                && let Err(error) = self
                    .reserve(&location, edit.draft.upload(), node.attr().size)
                    .await
            {
                tracing::warn!(key = location.path, %error, "cannot reserve quota for an upload");
            }
        };
        futures::future::join_all(
            self.objects
                .nodes
                .drafts(bucket, "")
                .into_iter()
                .map(reserve),
        )
        .await;
    }
}
