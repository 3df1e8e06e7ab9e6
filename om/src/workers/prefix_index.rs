//! Indexes the keys and directories that object stores have from layout 17, once the upgrade is finalized.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_om_schema::BucketKey;
use ozone_proto::namespace::SettleCompactionRequest;
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use crate::error::OmError;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::namespace::{self, prefixes::index};
use crate::store::layout_version::Feature;
use crate::tables;

/// Pacing: the time between two looks at the layout.
const POLL: Duration = Duration::from_secs(5);
/// Pacing: after a command, the worker rests so many times as long as it has taken.
const REST: u32 = 4;
/// Buckets that are read at a time.
const PAGE: usize = 100;

/// Passes all buckets once in a tenure.
pub(crate) struct PrefixIndexer {
    runner: Arc<Runner>,
    /// The buckets up to this one are indexed.
    done: Option<BucketKey>,
}

impl PrefixIndexer {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self { runner, done: None }
    }
}

#[boxed_async]
impl Worker for PrefixIndexer {
    fn name(&self) -> String {
        "prefix-index".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        if !leader.common_layout().has(Feature::PrefixIndex) {
            return Ok(Next::Tick(POLL));
        }
        // The scan must see the commands of earlier leaders.
        leader.tenure.read_barrier().await.map_err(OmError::from)?;
        let (rest, began) = (Keys::all().after(&self.done), leader.now());
        let page = leader
            .read(move |rows| tables::BUCKET.scan(rows, &rest, PAGE))
            .await?;
        let is_last = page.len() < PAGE;
        for (key, bucket) in page {
            if index::needs_backfill(&bucket) {
                let request = SettleCompactionRequest {
                    unindexed: Some(namespace::bucket_root(&bucket)),
                    ..Default::default()
                };
                self.runner
                    .propose_checked(Body::SettleCompaction(request))
                    .await?;
                return Ok(Next::After(leader.now().saturating_sub(began) * REST));
            }
            self.done = Some(key);
        }
        Ok(if is_last { Next::Done } else { Next::Now })
    }
}
