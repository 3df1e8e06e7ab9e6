//! The runs that SCM starts itself, after a change of the map.
//!
//! Each run stores the digest of the map. Suppose that a host joins, and the leader fails before its run. The next leader
//! finds another digest than the stored one, and starts that run.

use std::time::Duration;

use ozone_proto::scm::{BalancerConfig, BalancerRun};

use super::Balancer;
use crate::error::ScmError;
use crate::node::{Health, OperationalState};
use crate::state::ops::{Command, MAP_LAYOUT, SetBalancer};

const GIB: u64 = 1 << 30;
/// Each plan without a move doubles the wait, up to this multiple of the delay.
const MAX_WAIT_FACTOR: u32 = 16;

/// The two ends of an automatic run.
pub(super) const SPREAD: &str = "The data is spread as evenly as its containers allow.";
pub(super) const AWAITS: &str =
    "The other containers cannot move yet. Another run starts when they can.";

fn config() -> BalancerConfig {
    BalancerConfig {
        automatic: true,
        max_datanodes_percent: 100,
        max_bytes: u64::MAX,
        max_bytes_entering: 100 * GIB,
        max_bytes_leaving: 50 * GIB,
        move_timeout_ms: 65 * 60_000,
        ..BalancerConfig::default()
    }
}

/// Returns the `last` run for a map that calls for no move. It no longer announces another run.
fn at_rest(mut last: BalancerRun, digest: u64) -> BalancerRun {
    last.map_digest = digest;
    if last.stop_reason == AWAITS {
        SPREAD.clone_into(&mut last.stop_reason);
    }
    last
}

/// A map that may need a run.
#[derive(Clone, Copy)]
pub(super) struct Pending {
    digest: u64,
    /// The monotonic time of the next plan, and the wait before it.
    at: Duration,
    wait: Duration,
}

impl Balancer {
    /// Whether no datanode is down for a while or is being drained. Repairs would change the utilization anyway.
    pub(super) fn is_calm(&self) -> bool {
        self.cluster
            .node_views()
            .iter()
            .all(|node| match node.state {
                OperationalState::InService => {
                    node.health == Health::Dead
                        || (node.is_usable() && !self.cluster.is_silent(node.id))
                }
                OperationalState::Decommissioning | OperationalState::EnteringMaintenance => false,
                OperationalState::InMaintenance | OperationalState::Decommissioned => true,
            })
    }

    /// Returns the stored run, or one that has never started.
    pub(super) fn last_run(&self) -> BalancerRun {
        let stored = self.store.model().services().balancer.clone();
        stored.unwrap_or_else(|| BalancerRun {
            stop_reason: "No run has started.".to_owned(),
            ..BalancerRun::default()
        })
    }

    /// Starts a run if the map has changed, has then stayed the same for `delay`, and calls for a move. Spilled data counts as a
    /// change. Call it while none runs.
    pub(super) async fn follow_map(
        &self,
        pending: &mut Option<Pending>,
        delay: Duration,
    ) -> Result<(), ScmError> {
        let _guard = self.changing.lock().await;
        let last = self.last_run();
        if last.paused
            || last.stop_reason.is_empty()
            || self.log.layout() < MAP_LAYOUT
            || !self.is_calm()
        {
            return Ok(());
        }
        let (map, now) = (self.cluster.map(), self.clock.monotonic());
        let digest = map.digest();
        pending.take_if(|it| it.digest != digest);
        if digest == last.map_digest && !map.has_spill() {
            *pending = None;
            return Ok(());
        } else if pending.is_some_and(|it| now < it.at) {
            return Ok(());
        }
        let plan = self.plan_moves(&config()).await?;
        let run = if plan.moves.is_empty() && !plan.awaits && digest != last.map_digest {
            at_rest(last, digest)
        } else if pending.is_some() && !plan.moves.is_empty() {
            tracing::info!("the datanodes or their disks have changed: the balancer starts");
            BalancerRun {
                config: Some(config()),
                started_ms: self.clock.wall_ms(),
                map_digest: digest,
                ..BalancerRun::default()
            }
        } else {
            let wait = pending.map_or(delay, |it| {
                (it.wait * 2).min(delay.saturating_mul(MAX_WAIT_FACTOR))
            });
            *pending = Some(Pending {
                digest,
                at: now.saturating_add(wait),
                wait,
            });
            return Ok(());
        };
        *pending = None;
        let (run, expected) = (Some(run), None);
        self.log
            .propose(Command::SetBalancer(SetBalancer { run, expected }))
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_without_moves_ends_the_wait_for_another_run() {
        for (before, after) in [(AWAITS, SPREAD), ("Stopped.", "Stopped.")] {
            let last = BalancerRun {
                stop_reason: before.to_owned(),
                ..BalancerRun::default()
            };
            let run = at_rest(last, 7);
            assert_eq!((run.map_digest, run.stop_reason.as_str()), (7, after));
        }
    }
}
