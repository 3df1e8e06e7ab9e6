//! Moves containers between the disks of this datanode, to drain one or to balance them (docs/operations/racks.md).

mod plan;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::config::{Config, ConfigError};
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::scm::ReplicaState;
use tokio_util::sync::CancellationToken;

use crate::container::State;
use crate::error::OpResult;
use crate::node::{Node, run_blocking};
use crate::peer::copy_to_volume;
use crate::volume::Volume;

const DRAIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Running reads keep the original of a moved container for at most this many polls.
const READER_POLLS: u32 = 300;
const READER_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy)]
pub(crate) struct BalanceSettings {
    /// In percentage points.
    threshold: f64,
    interval: Duration,
    bytes_per_second: u64,
}

impl BalanceSettings {
    /// Returns `None` if balancing is disabled.
    pub(crate) fn from_config(config: &Config) -> Result<Option<Self>, ConfigError> {
        let key = "hdds.datanode.disk.balancer.volume.density.threshold";
        let text = config.get_str(key)?;
        let threshold = text
            .parse::<f64>()
            .ok()
            .filter(|it| *it > 0.0 && *it < 100.0);
        let settings = Self {
            threshold: threshold
                .ok_or_else(|| config.bad(key, text, "a number between 0 and 100"))?,
            interval: config.get_duration("hdds.datanode.disk.balancer.service.interval")?,
            bytes_per_second: config
                .get_int("hdds.datanode.disk.balancer.max.disk.throughputInMBPerSec")?
                .saturating_mul(1 << 20),
        };
        Ok(config
            .get_bool("hdds.datanode.disk.balancer.enabled")?
            .then_some(settings))
    }
}

/// Moves one container at a time. Drains come first.
pub(crate) struct DiskBalancer {
    node: Arc<Node>,
    settings: Option<BalanceSettings>,
    /// Monotonic time of the next comparison.
    balance_at: Duration,
    /// Containers that could not be moved. They are skipped until no other move is left.
    failed: HashSet<i64>,
}

#[async_trait]
impl Worker for DiskBalancer {
    fn name(&self) -> String {
        "disk balancer".to_owned()
    }

    async fn work(&mut self, shutdown: &CancellationToken) -> Result<Next, WorkError> {
        let pause = shutdown.run_until_cancelled(self.round()).await;
        Ok(pause.map_or(Next::Done, Next::After))
    }
}

impl DiskBalancer {
    pub(crate) fn new(node: Arc<Node>, settings: Option<BalanceSettings>) -> Self {
        let balance_at = node.clock.monotonic() + settings.map_or(Duration::ZERO, |it| it.interval);
        Self {
            node,
            settings,
            balance_at,
            failed: HashSet::new(),
        }
    }

    /// Returns the pause before the next round.
    async fn round(&mut self) -> Duration {
        let mut pause = DRAIN_CHECK_INTERVAL;
        for volume in working_volumes(&self.node, true) {
            if !self.drain(&volume).await {
                pause = RETRY_DELAY;
            }
        }
        let now = self.node.clock.monotonic();
        let Some(settings) = self.settings.filter(|_| now >= self.balance_at) else {
            return pause;
        };
        let moved = self
            .balance(settings.threshold)
            .await
            .unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot balance the disks");
                None
            });
        let delay = moved.map_or(settings.interval, |bytes| {
            Duration::from_secs_f64(bytes as f64 / settings.bytes_per_second as f64)
        });
        self.balance_at = now + delay;
        pause.min(delay)
    }

    /// Returns false if a container cannot leave. Heartbeats ask SCM to close the open ones.
    async fn drain(&self, volume: &Arc<Volume>) -> bool {
        let mut obstacle = String::new();
        for container in self.node.containers.list_on(volume) {
            let (id, state, bytes) = (
                container.id(),
                container.state(),
                container.counters().bytes,
            );
            drop(container);
            if !volume.is_draining() || volume.failure().is_some() {
                break;
            }
            if state == State::Unhealthy {
                obstacle =
                    format!("container {id} is damaged, and stays until SCM has replaced it");
            } else if matches!(state, State::Closed | State::QuasiClosed) {
                let node = self.node.clone();
                let target = run_blocking(move || node.volumes()?.choose(bytes)).await;
                let moved = match target {
                    Ok(target) => self.move_container(id, target).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = moved {
                    obstacle = error.message;
                }
            }
        }
        let is_clear = obstacle.is_empty();
        volume.set_drain_obstacle(obstacle);
        is_clear
    }

    /// Makes one move if any helps, and returns its bytes.
    async fn balance(&mut self, threshold: f64) -> OpResult<Option<u64>> {
        let (node, failed) = (self.node.clone(), std::mem::take(&mut self.failed));
        let planned = run_blocking(move || {
            let volumes = working_volumes(&node, false);
            let disks: Vec<_> = volumes
                .iter()
                .map(|it| it.report(node.containers.used_on(it)))
                .collect();
            let movable = |disk: usize| -> Vec<(i64, u64)> {
                let all = node
                    .containers
                    .list_on(&volumes[disk])
                    .into_iter()
                    .map(|it| it.report());
                all.filter(|it| {
                    it.state() == ReplicaState::ReplicaClosed && !failed.contains(&it.container_id)
                })
                .map(|it| (it.container_id, it.used_bytes))
                .collect()
            };
            let next = plan::next_move(&disks, threshold, movable);
            Ok(next.map(|(id, disk)| (id, volumes[disk].clone(), failed)))
        });
        let Some((id, target, failed)) = planned.await? else {
            return Ok(None);
        };
        let moved = self.move_container(id, target).await;
        self.failed = failed;
        self.failed.extend(moved.is_err().then_some(id));
        moved.map(Some)
    }

    /// Returns the size of the container in bytes.
    async fn move_container(&self, id: i64, target: Arc<Volume>) -> OpResult<u64> {
        let node = self.node.clone();
        let moving = run_blocking(move || {
            let moving = node.containers.begin_move(id)?;
            // No log may be replayed into the original afterwards.
            node.pipelines.check_replayed(Some(&**moving.original()))?;
            node.pipelines.flush()?;
            Ok(moving)
        })
        .await?;
        if moving.original().volume().storage_id() == target.storage_id() {
            return Ok(0);
        }
        let copy = copy_to_volume(&self.node, moving.original(), &target).await?;
        let bytes = copy.counters().bytes;
        let moving = run_blocking(move || moving.switch_to(copy).map(|()| moving)).await?;
        for _ in 0..READER_POLLS {
            if moving.is_original_in_use() {
                self.node.clock.sleep(READER_POLL_INTERVAL).await;
            }
        }
        run_blocking(move || moving.erase_original()).await?;
        tracing::info!(container = id, bytes, volume = %target.dir().display(), "container moved");
        Ok(bytes)
    }
}

fn working_volumes(node: &Node, draining: bool) -> Vec<Arc<Volume>> {
    let all = node.volumes.get().into_iter().flat_map(|set| set.iter());
    all.filter(|it| it.failure().is_none() && !it.is_stalled() && it.is_draining() == draining)
        .collect()
}
