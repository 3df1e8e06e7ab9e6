//! The data scanner (scrubber): periodically verifies all closed containers at a limited rate.
//!
//! Damaged chunks are no longer served, and the replica is reported as unhealthy until they have been fetched from
//! another replica.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::metric;
use ozone_common::worker::{Next, WorkError, Worker};
use tokio_util::sync::CancellationToken;

use crate::container::{Container, State};
use crate::error::OpResult;
use crate::io::Lane;
use crate::node::{Node, on_container};
use crate::volume::Volume;

/// Blocks per database scan.
const PAGE_SIZE: usize = 256;
/// Maximum delay between checks for containers that are due.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// The scanner of one volume.
pub(crate) struct Scanner {
    pub(crate) node: Arc<Node>,
    pub(crate) volume: Arc<Volume>,
    /// Rate limit in bytes per second.
    pub(crate) rate: u64,
    /// Time between scans of a container.
    pub(crate) interval: Duration,
}

#[async_trait]
impl Worker for Scanner {
    fn name(&self) -> String {
        format!("scanner of {}", self.volume.dir().display())
    }

    async fn work(&mut self, shutdown: &CancellationToken) -> Result<Next, WorkError> {
        for container in self.node.containers.list() {
            if shutdown.is_cancelled() || self.volume.failure().is_some() {
                return Ok(Next::Done);
            }
            if self.is_due(&container) {
                self.scan(&container, shutdown).await?;
            }
        }
        Ok(Next::After(IDLE_INTERVAL.min(self.interval)))
    }
}

impl Scanner {
    fn is_due(&self, container: &Container) -> bool {
        let here = container.volume().storage_id() == self.volume.storage_id();
        let closed = matches!(container.state(), State::Closed | State::QuasiClosed);
        let interval = u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX);
        let scanned = container.descriptor().data_scan_ms.unwrap_or(0);
        here && closed && self.node.clock.wall_ms() >= scanned.saturating_add(interval)
    }

    async fn scan(&self, container: &Arc<Container>, shutdown: &CancellationToken) -> OpResult<()> {
        let mut start = 0;
        let mut good = true;
        loop {
            let page =
                on_container(container, Lane::Read, move |c| c.blocks(start, PAGE_SIZE)).await?;
            let Some((last, _)) = page.last().copied() else {
                break;
            };
            for (local, _) in page {
                good &= self.scan_block(container, local, shutdown).await?;
                if shutdown.is_cancelled() {
                    return Ok(());
                }
            }
            let Some(next) = last.checked_add(1) else {
                break;
            };
            start = next;
        }
        if good {
            let now = self.node.clock.wall_ms();
            on_container(container, Lane::Sync, move |c| c.set_scanned(now)).await?;
        } else {
            self.node.containers.mark_changed(container.id());
            self.node.trigger_repair();
        }
        Ok(())
    }

    /// Returns false if the block is damaged.
    async fn scan_block(
        &self,
        container: &Arc<Container>,
        local: i64,
        shutdown: &CancellationToken,
    ) -> OpResult<bool> {
        let chunks = on_container(container, Lane::Read, move |c| c.chunks(local)).await?;
        for chunk in chunks {
            let bytes = u64::from(chunk.len);
            let work = move |c: &Container| c.check_chunk(local, &chunk);
            if !on_container(container, Lane::Read, work).await? {
                metrics::counter!(metric::DATANODE_SCANNER_CORRUPT_BLOCKS).increment(1);
                return Ok(false);
            }
            metrics::counter!(metric::DATANODE_SCANNER_BYTES).increment(bytes);
            let pause = Duration::from_secs_f64(bytes as f64 / self.rate.max(1) as f64);
            tokio::select! {
                () = shutdown.cancelled() => return Ok(true),
                () = self.node.clock.sleep(pause) => {}
            }
        }
        Ok(true)
    }
}
