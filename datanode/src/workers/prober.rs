//! Probes the other members of all pipelines, so that a silent one is known before a write waits for it.

use std::sync::Arc;

use ozone_common::clock::TICK;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_rpc::liveness::PROBE_AFTER;
use tokio_util::sync::CancellationToken;

use crate::peer::Peers;
use crate::pipeline::Pipelines;

/// Pacing, in rounds. The heartbeats of an idle pipeline show that its members run, but not that all of their ports are
/// reachable.
const IDLE_ROUNDS: u32 = 20;

/// The worker for all pipelines.
pub(crate) struct Prober {
    pipelines: Arc<Pipelines>,
    peers: Arc<Peers>,
    /// The rounds since the members of idle pipelines were probed.
    round: u32,
}

impl Prober {
    pub(crate) fn new(pipelines: Arc<Pipelines>, peers: Arc<Peers>) -> Self {
        Self {
            pipelines,
            peers,
            round: 0,
        }
    }
}

#[boxed_async]
impl Worker for Prober {
    fn name(&self) -> String {
        "peer probes".to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        self.round = (self.round + 1) % IDLE_ROUNDS;
        let members = self.pipelines.other_members(self.round == 0);
        for member in &members {
            self.peers.probe(&member.details);
        }
        Ok(match members.is_empty() {
            true => Next::Tick(TICK),
            false => Next::After(PROBE_AFTER / 2),
        })
    }
}
