//! Moves containers between the disks of this datanode, to drain one, to balance those of a class, or to return a container to
//! its class (docs/operations/hosts.md).

mod plan;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::rate::RateLimit;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_proto::scm::ReplicaState;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::scanner::verify;
use crate::container::{Container, State};
use crate::error::{OpError, OpResult};
use crate::options::BalanceSettings;
use crate::pipeline::Pipelines;
use crate::replication::Replicator;
use crate::storage::Storage;
use crate::volume::{Volume, run_blocking};

const DRAIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Running reads keep the original of a moved container for at most this many polls.
const READER_POLLS: u32 = 300;
const READER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Moves one container at a time. Drains come first.
pub(crate) struct DiskBalancer {
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    replicator: Arc<Replicator>,
    clock: Arc<dyn Clock>,
    settings: Option<BalanceSettings>,
    /// Spaces the moves that balance. It is never awaited, so that a drain can start during the pause.
    limit: RateLimit,
    /// Time of the next comparison.
    balance_at: Instant,
    /// Containers that could not be moved. They are skipped until no other move is left.
    failed: HashSet<i64>,
}

#[boxed_async]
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
    pub(crate) fn new(
        storage: Arc<Storage>,
        pipelines: Arc<Pipelines>,
        replicator: Arc<Replicator>,
        clock: Arc<dyn Clock>,
        settings: Option<BalanceSettings>,
    ) -> Self {
        let balance_at = Instant::now() + settings.map_or(Duration::ZERO, |it| it.interval);
        Self {
            storage,
            pipelines,
            replicator,
            clock,
            settings,
            limit: RateLimit::new(settings.map_or(u64::MAX, |it| it.bytes_per_second)),
            balance_at,
            failed: HashSet::new(),
        }
    }

    /// Returns the pause before the next round.
    async fn round(&mut self) -> Duration {
        let mut pause = DRAIN_CHECK_INTERVAL;
        for volume in working_volumes(&self.storage, true) {
            if !self.drain(&volume).await {
                pause = RETRY_DELAY;
            }
        }
        let now = Instant::now();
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
        self.balance_at = moved.map_or(now + settings.interval, |bytes| {
            self.limit.record(bytes, now)
        });
        pause.min(self.balance_at - now)
    }

    /// Returns false if a container cannot leave. Heartbeats ask SCM to close the open ones.
    async fn drain(&self, volume: &Arc<Volume>) -> bool {
        let set = self.storage.containers();
        let (shared, here) = (set.clone(), volume.clone());
        let mut outcome = run_blocking(move || shared.review_duplicates(&here)).await;
        let replicas = [set.list_on(volume), set.duplicates_on(volume)];
        let ids = BTreeSet::from_iter(replicas.into_iter().flatten().map(|it| it.id()));
        for id in ids {
            if !volume.is_draining() || volume.failure().is_some() {
                break;
            }
            outcome = outcome.and(self.evacuate(id, volume).await);
        }
        let is_clear = outcome.is_ok();
        volume.set_drain_obstacle(outcome.err().map(|it| it.message).unwrap_or_default());
        is_clear
    }

    /// Erases the replica on `volume` if it is a redundant duplicate, or else moves it.
    async fn evacuate(&self, id: i64, volume: &Volume) -> OpResult<()> {
        let set = self.storage.containers();
        if let Some(serving) = set.find(id).filter(|it| set.covers_duplicate(it)) {
            verify(&self.storage, &serving, false, |_, started| started).await?;
        }
        let Some(replica) = set.replica_on(id, volume) else {
            return Ok(());
        };
        let is_duplicate = !set.is_in_service(&replica);
        let blocked = |reason: &str| {
            let remedy = match is_duplicate {
                true => {
                    "SCM does not count this duplicate, so unmount the disk if only duplicates are left and `ozone admin fsck --deep` passes"
                }
                false => "add a disk, or decommission the datanode",
            };
            Err(OpError::internal(format!(
                "container {id} {reason}: {remedy}"
            )))
        };
        match replica.state() {
            State::Closed | State::QuasiClosed => {}
            _ if is_duplicate => {
                return blocked("is damaged or unclosed here, and no other disk has the same data");
            }
            State::Unhealthy => {
                let text =
                    format!("container {id} is damaged, and stays until SCM has replaced it");
                return Err(OpError::internal(text));
            }
            State::Open | State::Closing | State::Deleted => return Ok(()),
        }
        let others = working_volumes(&self.storage, false);
        if !others.is_empty() && others.iter().all(|it| set.replica_on(id, it).is_some()) {
            return blocked("has another unit or a damaged replica on each other disk");
        }
        drop(others);
        let (storage, bytes, class) = (
            self.storage.clone(),
            replica.counters().bytes,
            replica.class(),
        );
        let target = run_blocking(move || {
            let is_free = |it: &Volume| storage.containers().replica_on(id, it).is_none();
            storage.volumes()?.choose_for(class, bytes, is_free)
        });
        self.move_replica(replica, target.await?).await.map(drop)
    }

    /// Estimates the bytes that are left to move. Unless the balancer is paused, makes one move if any helps, and returns its bytes.
    async fn balance(&mut self, threshold: f64) -> OpResult<Option<u64>> {
        let (storage, failed) = (self.storage.clone(), std::mem::take(&mut self.failed));
        let planned = run_blocking(move || {
            let volumes = working_volumes(&storage, false);
            let disks: Vec<_> = volumes
                .iter()
                .map(|it| it.report(storage.containers().used_on(it)))
                .collect();
            let movable = |disk: usize| -> Vec<plan::Movable> {
                let all = storage
                    .containers()
                    .list_on(&volumes[disk])
                    .into_iter()
                    .map(|it| (it.report(), it.class()));
                all.filter(|(it, _)| {
                    it.state() == ReplicaState::ReplicaClosed && !failed.contains(&it.container_id)
                })
                .map(|(it, class)| (it.container_id, it.used_bytes, class))
                .collect()
            };
            let next = plan::next_move(&disks, threshold, movable);
            let container = next.and_then(|(id, _)| storage.containers().find(id));
            storage.set_balance_bytes(container.map_or(0, |it| {
                plan::bytes_beyond(&disks, threshold).max(it.counters().bytes)
            }));
            let next = next.filter(|_| storage.may_balance());
            Ok(next.map(|(id, disk)| (id, volumes[disk].clone(), failed)))
        });
        let Some((id, target, failed)) = planned.await? else {
            return Ok(None);
        };
        let replica = self.storage.containers().get(id)?;
        let moved = self.move_replica(replica, target).await;
        self.failed = failed;
        self.failed.extend(moved.is_err().then_some(id));
        moved.map(Some)
    }

    /// Returns the size of the container in bytes.
    async fn move_replica(&self, replica: Arc<Container>, target: Arc<Volume>) -> OpResult<u64> {
        let (id, to) = (replica.id(), target.clone());
        let (storage, pipelines) = (self.storage.clone(), self.pipelines.clone());
        let moving = run_blocking(move || {
            let moving = storage.containers().begin_move(replica, &to)?;
            // No log may be replayed into the original afterwards.
            pipelines.check_replayed(Some(&**moving.original()))?;
            pipelines.flush()?;
            Ok(moving)
        })
        .await?;
        let copy = self
            .replicator
            .copy_to_volume(
                moving.original(),
                &target,
                !moving.original().volume().is_draining(),
            )
            .await?;
        let bytes = copy.counters().bytes;
        let moving = run_blocking(move || moving.switch_to(copy).map(|()| moving)).await?;
        for _ in 0..READER_POLLS {
            if moving.is_original_in_use() {
                self.clock.sleep(READER_POLL_INTERVAL).await;
            }
        }
        run_blocking(move || moving.erase_original()).await?;
        tracing::info!(container = id, bytes, volume = %target.dir().display(), "container moved");
        Ok(bytes)
    }
}

fn working_volumes(storage: &Storage, draining: bool) -> Vec<Arc<Volume>> {
    let all = storage.open_volumes();
    all.filter(|it| it.failure().is_none() && !it.is_stalled() && it.is_draining() == draining)
        .collect()
}
