//! Closes the files of idle blocks, such as those that a crashed client left open. A later write reopens the file.
//! Also removes the imports that were never resumed.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::StreamExt;
use ozone_common::clock::Clock;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::container::{Container, ContainerImport, on_container};
use crate::storage::Storage;
use crate::volume::{Lane, run_blocking};

/// A block is closed after it has been idle for one to two intervals.
const INTERVAL: Duration = Duration::from_secs(300);

/// The worker for all volumes.
pub(crate) struct Sweeper {
    storage: Arc<Storage>,
    clock: Arc<dyn Clock>,
}

impl Sweeper {
    pub(crate) fn new(storage: Arc<Storage>, clock: Arc<dyn Clock>) -> Self {
        Self { storage, clock }
    }

    async fn expire_imports(&self) {
        let volumes: Vec<_> = self.storage.open_volumes().collect();
        let now = UNIX_EPOCH + Duration::from_millis(self.clock.wall_ms());
        for volume in volumes {
            let (set, here) = (self.storage.containers().clone(), volume.clone());
            let expire = move || ContainerImport::expire(&set, &here, now);
            if let Some(Err(error)) = volume.unless_failed(run_blocking(expire)).await {
                tracing::warn!(%error, "cannot remove an interrupted import");
            }
        }
    }
}

#[boxed_async]
impl Worker for Sweeper {
    fn name(&self) -> String {
        "idle blocks".to_owned()
    }

    async fn work(&mut self, shutdown: &CancellationToken) -> Result<Next, WorkError> {
        let close = |container: Arc<Container>| async move {
            let work = |c: &Container| {
                c.close_idle_blocks();
                Ok(())
            };
            if let Err(error) = on_container(&container, Lane::Write, work).await {
                tracing::debug!(container = container.id(), %error, "idle blocks stay open");
            }
        };
        // Run concurrently, so that a stalled disk delays only its own blocks.
        let all = futures::stream::iter(self.storage.containers().list());
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = all.for_each_concurrent(None, close) => {}
        }
        shutdown.run_until_cancelled(self.expire_imports()).await;
        Ok(Next::After(INTERVAL))
    }
}
