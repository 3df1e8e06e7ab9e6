//! Probes the other members of all pipelines, so that a silent one is known before a write waits for it.

use std::sync::Arc;

use async_trait::async_trait;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_rpc::liveness::PROBE_AFTER;
use tokio_util::sync::CancellationToken;

use crate::peer::Peers;
use crate::pipeline::Pipelines;

/// The worker for all pipelines.
pub(crate) struct Prober {
    pipelines: Arc<Pipelines>,
    peers: Arc<Peers>,
}

impl Prober {
    pub(crate) fn new(pipelines: Arc<Pipelines>, peers: Arc<Peers>) -> Self {
        Self { pipelines, peers }
    }
}

#[async_trait]
impl Worker for Prober {
    fn name(&self) -> String {
        "peer probes".to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        for member in self.pipelines.other_members() {
            self.peers.probe(&member.details);
        }
        Ok(Next::After(PROBE_AFTER / 2))
    }
}
