//! Closes the files of idle blocks, such as those that a crashed client left open. A later write reopens the file.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use ozone_common::worker::{Next, WorkError, Worker};
use tokio_util::sync::CancellationToken;

use crate::container::{Container, ContainerSet};
use crate::io::Lane;
use crate::node::on_container;

/// A block is closed after it has been idle for one to two intervals.
const INTERVAL: Duration = Duration::from_secs(300);

pub(crate) struct Sweeper {
    pub(crate) containers: Arc<ContainerSet>,
}

#[async_trait]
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
        let all = futures::stream::iter(self.containers.list());
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = all.for_each_concurrent(None, close) => {}
        }
        Ok(Next::After(INTERVAL))
    }
}
