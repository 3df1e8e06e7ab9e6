//! Learns whether a bucket has a quota.

use std::sync::Arc;
use std::time::Duration;

use ozone_client::wire::om::Status;

use crate::cache::leases::Leases;
use crate::session::sessions::Sessions;
use crate::wire::{DirRef, QuotaMode};
use crate::write_back::quotas::Quotas;

/// Longest wait for the answer of the OM.
const MODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Fetches the modes that [`Quotas`] lacks.
pub(crate) struct QuotaModes {
    leases: Arc<Leases>,
    sessions: Arc<Sessions>,
    quotas: Arc<Quotas>,
}

impl QuotaModes {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        sessions: &Arc<Sessions>,
        quotas: &Arc<Quotas>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leases: leases.clone(),
            sessions: sessions.clone(),
            quotas: quotas.clone(),
        })
    }

    /// Asks for the mode of the bucket of `dir`, unless it is known. Without an answer, calls go to the OM.
    pub(crate) async fn learn(&self, dir: DirRef) {
        // Without leases nothing is buffered, and the OM may be unreachable.
        if dir.bucket_id == 0 || self.quotas.mode(dir.bucket_id).is_some() || !self.leases.alive() {
            return;
        }
        let root = DirRef {
            parent_id: dir.bucket_id,
            ..dir
        };
        let generation = self.quotas.generation();
        let asked = tokio::time::timeout(MODE_TIMEOUT, self.sessions.namespace().quota_mode(root));
        match Box::pin(asked).await {
            Ok(Ok(mode)) => self.quotas.learn(root, mode, generation),
            // An OM of an older release, which enforces no quota.
            Ok(Err(error)) if error.om_status() == Some(Status::InvalidRequest) => {
                self.quotas.learn(root, QuotaMode::Unlimited, generation);
            }
            _ => tracing::debug!(bucket = root.bucket_id, "cannot learn the quota mode"),
        }
    }
}
