//! Ends the wait for a mount that reaches the OM, but no datanode (docs/design/caching.md).
//!
//! The mount cannot tell a wrong firewall rule from an outage of the datanodes, in which it must keep its data. So the
//! OM writes a small block of its own every few seconds, for as long as a client waits for such a mount.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_blockio::{BlockConfig, Datanodes};
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_model::Redundancy;
use ozone_rpc::channel::Channels;
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::request::runner::Runner;
use crate::workers::own_block;

/// Pacing of the test writes.
const INTERVAL: Duration = Duration::from_secs(2);
/// Deadline of one request to a datanode.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// Test writes that are further apart say nothing about the time between them.
const MAX_GAP: Duration = Duration::from_secs(8);
const TEST_DATA: &[u8] = &[0; 4096];

/// Makes mounts forfeit the unsent writes that block other clients.
pub(crate) struct StallWatch {
    runner: Arc<Runner>,
    datanodes: Arc<Datanodes>,
    /// The monotonic time during which all test writes have succeeded.
    served: BTreeMap<Redundancy, Range<Duration>>,
}

#[boxed_async]
impl Worker for StallWatch {
    fn name(&self) -> String {
        "stall-watch".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = self.runner.leader.clone();
        let blockages = leader.grants.blockages();
        // A slow flush has short silences too.
        let silent = blockages.iter().filter(|it| it.silence >= INTERVAL);
        let needed = BTreeSet::from_iter(silent.map(|it| it.redundancy));
        let earlier = std::mem::take(&mut self.served);
        for redundancy in needed {
            if let Err(error) = self.test_write(redundancy).await {
                tracing::debug!(%error, "a mount reaches no datanode, and the OM cannot write either");
                continue;
            }
            let now = leader.now();
            let unbroken = earlier.get(&redundancy).filter(|it| now < it.end + MAX_GAP);
            let began = unbroken.map_or(now, |it| it.start);
            self.served.insert(redundancy, began..now);
        }
        for blockage in leader.grants.blockages() {
            let served = self.served.get(&blockage.redundancy);
            let served = served.map_or(Duration::ZERO, |it| it.end.saturating_sub(it.start));
            if served.min(blockage.silence) >= leader.eviction_timeout {
                tracing::warn!(
                    session = blockage.holder,
                    inode = blockage.object,
                    "a mount loses the unsent writes of a file, because another client waits for them and it reaches no datanode: check its network"
                );
                leader.grants.forfeit(&blockage);
            }
        }
        Ok(Next::Tick(INTERVAL))
    }
}

impl StallWatch {
    pub(crate) fn new(runner: Arc<Runner>, channels: Arc<Channels>) -> Self {
        let config = BlockConfig {
            write_timeout: WRITE_TIMEOUT,
            ..BlockConfig::default()
        };
        Self {
            runner,
            datanodes: Datanodes::new(config, channels),
            served: BTreeMap::new(),
        }
    }

    async fn test_write(&self, redundancy: Redundancy) -> Result<()> {
        let (runner, datanodes) = (&*self.runner, &self.datanodes);
        let session = own_block::open_session(runner, "test write").await?;
        let data = Bytes::from_static(TEST_DATA);
        let written = own_block::write(runner, datanodes, session, redundancy.into(), data).await;
        own_block::close_session(runner, session).await?;
        written.map(drop)
    }
}
