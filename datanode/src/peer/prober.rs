//! Probes the other members of all pipelines, so that a silent one is known before a write waits for it.

use std::sync::Arc;

use async_trait::async_trait;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_rpc::liveness::PROBE_AFTER;
use tokio_util::sync::CancellationToken;

use super::{CLIENT_PORT, PEER_PORT};
use crate::node::Node;

pub(crate) struct Prober(pub(crate) Arc<Node>);

#[async_trait]
impl Worker for Prober {
    fn name(&self) -> String {
        "peer probes".to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        let node = &self.0;
        for pipeline in node.pipelines.all() {
            let others = pipeline
                .members
                .iter()
                .filter(|member| member.uuid != node.uuid);
            let addresses = others.flat_map(|member| {
                [CLIENT_PORT, PEER_PORT].map(|port| member.details.address(port))
            });
            for liveness in addresses
                .flatten()
                .filter_map(|address| node.peers.channels.liveness(&address).ok())
            {
                liveness.check();
            }
        }
        Ok(Next::After(PROBE_AFTER / 2))
    }
}
