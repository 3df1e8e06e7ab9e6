//! Expiry of the names that deleted trees leave behind for the readers of events.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::EncodeKey;
use ozone_macros::boxed_async;
use ozone_proto::journal::JournalEntry;
use ozone_proto::namespace::PurgeRequest;
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use super::expired_rows::ExpiredRows;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::journal::tree::purged::RETENTION;
use crate::state::message::internal_request;
use crate::tables;

/// Interval between scans.
const INTERVAL: Duration = Duration::from_secs(3600);

/// Removes the expired names.
pub(crate) struct PurgedNames {
    pub runner: Arc<Runner>,
}

#[boxed_async]
impl Worker for PurgedNames {
    fn name(&self) -> String {
        "purged-names".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        let purged = |row: &JournalEntry| row.time_ms;
        let mut old = ExpiredRows::new(leader, tables::PURGED_NAME, RETENTION, purged);
        while let Some(keys) = old.next(gate).await? {
            let request = PurgeRequest {
                purged_names: keys.iter().map(|key| key.encode().into()).collect(),
                ..Default::default()
            };
            let request = internal_request(Body::Purge(request));
            self.runner.propose(request).await?;
        }
        Ok(Next::After(INTERVAL))
    }
}
