//! The data scanner (scrubber): periodically verifies the committed data of all containers at a limited rate.
//!
//! Damaged chunks are no longer served, and the replica is reported as unhealthy until they have been fetched from
//! another replica.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::rate::RateLimit;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::container::{Container, State, on_container};
use crate::error::OpResult;
use crate::options::ScanSettings;
use crate::storage::Storage;
use crate::volume::{Lane, Slot, run_blocking};

/// Blocks per database scan.
const PAGE_SIZE: usize = 256;
/// Maximum delay between checks for containers that are due.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The bounds of the default rate, in bytes per second.
const MIN_RATE: u64 = 5 << 20;
const MAX_RATE: u64 = 64 << 20;

/// Chooses the rate of one round. The time of the reads counts towards it.
struct Round {
    limit: RateLimit,
    /// In bytes per second.
    configured_rate: Option<u64>,
    bytes_left: u64,
    began: Instant,
    /// The time that the round should take.
    goal: Duration,
}

impl Round {
    /// Without a configured rate, a round over `stored` bytes takes two thirds of `interval`. The rest is left for
    /// delays.
    fn new(configured_rate: Option<u64>, stored: u64, interval: Duration) -> Self {
        Self {
            limit: RateLimit::new(MIN_RATE),
            configured_rate,
            bytes_left: stored,
            began: Instant::now(),
            goal: interval / 3 * 2,
        }
    }

    fn needed_rate(&self, now: Instant) -> u64 {
        let time_left = self.goal.saturating_sub(now - self.began);
        (self.bytes_left as f64 / time_left.as_secs_f64()) as u64
    }

    /// Whether the round has time to leave the disk to others.
    fn is_ahead(&self, now: Instant) -> bool {
        self.configured_rate.is_none() && self.needed_rate(now) < MIN_RATE
    }

    /// Counts a read, and returns the time of the next one. Spreads a delay over the rest of the round.
    fn record(&mut self, bytes: u64, started: Instant) -> Instant {
        let rate = self
            .configured_rate
            .unwrap_or(self.needed_rate(started).clamp(MIN_RATE, MAX_RATE));
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.limit.set_rate(rate.max(1));
        self.limit.record(bytes, started)
    }
}

/// The scanner of one data directory.
pub(crate) struct Scanner {
    slot: Arc<Slot>,
    storage: Arc<Storage>,
    clock: Arc<dyn Clock>,
    configured_rate: Option<u64>,
    round: Round,
    /// Time between scans of a container.
    interval: Duration,
    /// The last scan of each open container. It is not in the descriptor, so that a full scan follows the close.
    open_scans_ms: HashMap<i64, u64>,
}

#[boxed_async]
impl Worker for Scanner {
    fn name(&self) -> String {
        format!("scanner of {}", self.slot.dir().display())
    }

    async fn work(&mut self, shutdown: &CancellationToken) -> Result<Next, WorkError> {
        let next = Next::After(IDLE_INTERVAL.min(self.interval));
        let Some(volume) = self.slot.volume() else {
            return Ok(next);
        };
        let set = self.storage.containers().clone();
        let (shared, here) = (set.clone(), volume.clone());
        if let Err(error) = run_blocking(move || shared.review_duplicates(&here)).await {
            tracing::warn!(%error, "cannot erase a duplicate replica");
        }
        self.open_scans_ms
            .retain(|id, _| set.find(*id).is_some_and(|container| is_open(&container)));
        let mut files_due = Duration::ZERO;
        let mut containers = set.list_on(&volume);
        // Otherwise restarts could keep a round from ever reaching the last ones. A duplicate wastes space.
        containers
            .sort_by_cached_key(|it| (!set.covers_duplicate(it), it.descriptor().data_scan_ms));
        let stored = containers.iter().map(|it| it.counters().bytes).sum();
        let began = self.clock.monotonic();
        self.round = Round::new(self.configured_rate, stored, self.interval);
        for container in containers {
            // A round can take days.
            if self.clock.monotonic() >= files_due {
                let check = volume.unless_failed(self.storage.check_files(volume.clone()));
                shutdown.run_until_cancelled(check).await;
                files_due = self.clock.monotonic() + IDLE_INTERVAL;
            }
            if shutdown.is_cancelled()
                || !(self.is_due(&container) || set.covers_duplicate(&container))
            {
                continue;
            }
            if is_open(&container) {
                self.open_scans_ms
                    .insert(container.id(), self.clock.wall_ms());
            }
            let scan = volume.unless_failed(self.scan(&container));
            match shutdown.run_until_cancelled(scan).await.flatten() {
                None => break,
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    tracing::warn!(container = container.id(), %error, "cannot scan a container")
                }
            }
        }
        let took = self.clock.monotonic().saturating_sub(began);
        if took > self.interval.max(IDLE_INTERVAL) {
            tracing::warn!(dir = %self.slot.dir().display(), ?took, "scrubbing took longer than its interval: raise hdds.container.scrub.volume.bytes.per.second, unless the disk is too busy");
        }
        Ok(next)
    }
}

fn is_open(container: &Container) -> bool {
    matches!(container.state(), State::Open | State::Closing)
}

impl Scanner {
    pub(crate) fn new(
        storage: Arc<Storage>,
        clock: Arc<dyn Clock>,
        slot: Arc<Slot>,
        settings: ScanSettings,
    ) -> Self {
        Self {
            slot,
            storage,
            clock,
            configured_rate: settings.rate,
            round: Round::new(settings.rate, 0, settings.interval),
            interval: settings.interval,
            open_scans_ms: HashMap::new(),
        }
    }

    fn is_due(&self, container: &Container) -> bool {
        let scanned = match container.state() {
            State::Open | State::Closing => self.open_scans_ms.get(&container.id()).copied(),
            State::Closed | State::QuasiClosed => container.descriptor().data_scan_ms,
            State::Unhealthy | State::Deleted => return false,
        };
        let interval = u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX);
        self.clock.wall_ms() >= scanned.unwrap_or(0).saturating_add(interval)
    }

    async fn scan(&mut self, container: &Arc<Container>) -> OpResult<()> {
        let (was_open, round) = (is_open(container), &mut self.round);
        let yields = round.is_ahead(Instant::now());
        let pace = |bytes, started| round.record(bytes, started);
        if verify(&self.storage, container, yields, pace).await? && !was_open {
            let now = self.clock.wall_ms();
            on_container(container, Lane::Sync, move |c| c.set_scanned(now)).await?;
        }
        Ok(())
    }
}

/// Reads all data of a replica, and returns whether it is intact. If so, erases the duplicates that it covers. `pace`
/// takes the bytes and the start of a read, and returns the time of the next one. If it `yields`, it shares the spare time of
/// the disk with moves. Cancel safe.
pub(super) async fn verify(
    storage: &Storage,
    container: &Arc<Container>,
    yields: bool,
    mut pace: impl FnMut(u64, Instant) -> Instant,
) -> OpResult<bool> {
    let (mut next, mut good) = (Some(0), true);
    while let Some(start) = next {
        let page = on_container(container, Lane::Read, move |c| c.blocks(start, PAGE_SIZE)).await?;
        next = page.last().and_then(|(last, _)| last.checked_add(1));
        for (local, _) in page {
            for chunk in on_container(container, Lane::Read, move |c| c.chunks(local)).await? {
                let (bytes, started) = (chunk.live_len(), Instant::now());
                let read = storage.verify_chunk(container, local, chunk);
                let is_intact = match yields {
                    true => container.volume().spare_time().run(true, read).await?,
                    false => read.await?,
                };
                if !is_intact {
                    good = false;
                    break;
                }
                let due = pace(bytes, started);
                if due > Instant::now() {
                    sleep_until(due).await;
                }
            }
        }
    }
    if good && storage.containers().covers_duplicate(container) {
        let (set, verified) = (storage.containers().clone(), container.clone());
        run_blocking(move || set.erase_duplicates(&verified)).await?;
    }
    Ok(good)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    /// Returns the duration of a weekly round on a disk that reads 128 MiB a second, and stalls for a day at first.
    fn round(limit: Option<u64>, gib: u64) -> Duration {
        let mut round = Round::new(limit, gib << 30, DAY * 7);
        let mut now = round.began + DAY;
        for _ in 0..gib {
            now = round.record(1 << 30, now).max(now + Duration::from_secs(8));
        }
        now - round.began
    }

    #[test]
    fn a_round_is_spread_over_its_interval_and_ends_within_it() {
        for tib in [4, 16, 30] {
            let took = round(None, tib << 10);
            assert!(DAY * 4 < took && took < DAY * 7, "{tib} TiB: {took:?}");
        }
    }

    #[test]
    fn a_round_yields_only_while_it_has_time() {
        let round = Round::new(None, 1 << 40, DAY * 7);
        assert!(round.is_ahead(round.began) && !round.is_ahead(round.began + DAY * 3));
    }

    #[test]
    fn a_configured_rate_holds_even_after_a_stall() {
        assert!(round(Some(1 << 20), 10) > DAY + Duration::from_secs(9_000));
    }

    #[test]
    fn neither_a_stall_nor_a_short_interval_causes_a_burst() {
        for (interval, most) in [(DAY * 7, 16 << 20), (Duration::from_secs(1), MAX_RATE)] {
            let mut round = Round::new(None, 4 << 40, interval);
            let now = round.began + DAY;
            round.record(1, now);
            assert!(round.record(10 * most, now) - now > Duration::from_secs(9));
        }
    }
}
