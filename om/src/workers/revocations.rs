//! Delivers the queued revocations to SCM: the certificates of removed OMs, and the block tokens of disabled users.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_security::trust::BLOCK_TOKENS_OF;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::error::Result;
use crate::ops::admin::members::REMOVAL_NOTICE;
use crate::ops::admin::revocations;
use crate::request::runner::Runner;
use crate::tables;

/// Pacing. It adds to the delay with which datanodes learn of a revocation.
const INTERVAL: Duration = Duration::from_secs(2);
/// Entries in one round.
const PAGE: usize = 1000;

pub(crate) struct RevocationDelivery {
    runner: Arc<Runner>,
    /// The monotonic time at which each queued OM was first seen outside the group.
    left: HashMap<Uuid, Duration>,
}

impl RevocationDelivery {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            left: HashMap::new(),
        }
    }

    /// Returns false if the revocation of `id` is not due yet.
    async fn deliver(&mut self, id: &str) -> Result<bool> {
        let leader = &self.runner.leader;
        let scm = leader.scm_security();
        if !scm.uses_tls() {
            return Ok(true);
        }
        if let Some(user) = id.strip_prefix(BLOCK_TOKENS_OF) {
            let now_ms = leader.clock.wall_ms();
            let until_ms = leader.blocks.tokens.expiry_from(now_ms);
            scm.revoke_block_tokens(user, now_ms, until_ms).await?;
        } else if let Ok(om) = id.parse::<Uuid>() {
            if leader.group.members().iter().any(|it| it.id == om) {
                return Ok(false);
            }
            // The request that has removed the OM usually revokes its certificate itself, after the notice.
            let (now, wait) = (leader.now(), 2 * REMOVAL_NOTICE);
            if now < *self.left.entry(om).or_insert(now) + wait {
                return Ok(false);
            }
            scm.revoke_om(om).await?;
        }
        Ok(true)
    }

    async fn round(&mut self) -> Result<()> {
        let leader = &self.runner.leader;
        let queued = leader.read_cached(|rows| tables::REVOCATION.scan(rows, &Keys::all(), PAGE));
        let (queued, mut outcome) = (queued.await?, Ok(()));
        if queued.is_empty() {
            self.left.clear();
        }
        for (key, queued_ms) in queued {
            match self.deliver(&key.id()).await {
                Ok(true) => revocations::remove(key.id(), queued_ms, &*self.runner).await?,
                Ok(false) => {}
                // An entry that SCM refuses must not hold up the others.
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }
}

#[boxed_async]
impl Worker for RevocationDelivery {
    fn name(&self) -> String {
        "revocations".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        gate.run_until_cancelled(self.round()).await.transpose()?;
        Ok(Next::Tick(INTERVAL))
    }
}
