//! Cleanup of keys that were opened for writing and never committed, and of the blocks that they hold.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::EncodeKey;
use ozone_macros::boxed_async;
use ozone_proto::namespace::PurgeRequest;
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use super::expired_rows::ExpiredRows;
use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::state::open_keys;
use crate::tables;

/// Delay of the scan after one that has found keys. A command skips keys once it has freed many blocks.
const RESCAN_DELAY: Duration = Duration::from_secs(60);

/// Removes abandoned open keys.
pub struct OpenKeyCleanup {
    pub runner: Arc<Runner>,
    /// Interval between scans.
    pub interval: Duration,
    /// Age at which a key counts as abandoned.
    pub age: Duration,
}

#[boxed_async]
impl Worker for OpenKeyCleanup {
    fn name(&self) -> String {
        "open-keys".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        let mut pause = self.interval;
        let mut old = ExpiredRows::new(leader, tables::OPEN_KEY, self.age, open_keys::last_used_ms);
        while let Some(keys) = old.next(gate).await? {
            tracing::info!(keys = keys.len(), "removing abandoned open keys");
            let request = PurgeRequest {
                open_keys: keys.iter().map(|key| key.encode().into()).collect(),
                ..Default::default()
            };
            let request = internal_request(Body::Purge(request));
            self.runner.propose(request).await?;
            pause = pause.min(RESCAN_DELAY);
        }
        Ok(Next::After(pause))
    }
}
