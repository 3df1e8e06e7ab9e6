//! Backpressure from garbage collection.
//!
//! A client that writes asks the OM for the free space about once a second, in the background. While there is more garbage
//! than free space, it limits its rate, so that the collector catches up before the disks are full.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::supervisor;
use ozone_proto::namespace::{DirRef, DiskSpace};
use ozone_proto::om::Status;
use ozone_telemetry::request::carry;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::namespace::Namespace;
use crate::{ClientError, Result};

/// Minimum time between two queries, and the bytes that an unthrottled client writes between them.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
const QUERY_BYTES: u64 = 8 << 20;
/// A throttled client takes this long to use up the free space. A reply is valid for as long.
const HORIZON: Duration = Duration::from_secs(10);
/// The lowest limit, in bytes a second.
const MIN_RATE: u64 = 2 << 20;
/// Less garbage than this, in bytes, is not worth a wait.
const MIN_RECLAIMABLE: u64 = 1 << 20;
/// The collector counts as stuck when the garbage has not changed for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The rate limit that all writers of a client share.
#[derive(Debug)]
pub(super) struct Throttle(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The last reply, and its time.
    space: DiskSpace,
    replied: Instant,
    /// When the amount of garbage last changed.
    progressed: Instant,
    /// When a writer last found the disks full.
    refused: Option<Instant>,
    is_querying: bool,
    bytes_since_query: u64,
    /// When the rate allows the next chunk.
    next_send: Instant,
}

impl State {
    fn new(now: Instant) -> Self {
        Self {
            space: DiskSpace::default(),
            replied: now,
            progressed: now,
            refused: None,
            is_querying: false,
            bytes_since_query: 0,
            next_send: now,
        }
    }

    fn record(&mut self, space: DiskSpace, now: Instant) {
        if space.reclaimable != self.space.reclaimable || now - self.replied > STALL_TIMEOUT {
            self.progressed = now;
        }
        (self.space, self.replied) = (space, now);
    }

    fn is_collecting(&self, now: Instant) -> bool {
        self.space.reclaimable >= MIN_RECLAIMABLE
            && now - self.replied < HORIZON
            && now - self.progressed < STALL_TIMEOUT
    }

    /// Returns the limit in bytes a second, if there is one.
    fn rate(&self, now: Instant) -> Option<u64> {
        let is_limited = self.space.reclaimable > self.space.available && self.is_collecting(now);
        is_limited.then(|| MIN_RATE.max(self.space.available / HORIZON.as_secs()))
    }

    /// Counts a chunk, and returns its delay.
    fn charge(&mut self, bytes: u64, now: Instant) -> Duration {
        self.bytes_since_query += bytes;
        let Some(rate) = self.rate(now) else {
            return Duration::ZERO;
        };
        let start = self.next_send.clamp(now, now + HORIZON);
        self.next_send = start + Duration::from_micros(bytes * 1_000_000 / rate);
        start - now
    }

    fn begin_query(&mut self, now: Instant) -> bool {
        let is_wanted = self.bytes_since_query >= QUERY_BYTES || self.rate(now).is_some();
        let is_due = is_wanted && !self.is_querying && now - self.replied >= QUERY_INTERVAL;
        if is_due {
            (self.is_querying, self.bytes_since_query) = (true, 0);
        }
        is_due
    }
}

impl Throttle {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(State::new(Instant::now()))))
    }

    /// Waits until `bytes` may be written to `bucket`. Never waits for the OM.
    pub(super) async fn admit(
        self: &Arc<Self>,
        namespace: &Namespace,
        bucket: DirRef,
        bytes: usize,
    ) {
        let (delay, is_query_due) = {
            let (mut state, now) = (self.0.lock(), Instant::now());
            (state.charge(bytes as u64, now), state.begin_query(now))
        };
        if is_query_due {
            let (this, namespace) = (self.clone(), namespace.clone());
            supervisor::spawn(
                "space-query",
                carry(async move {
                    let space = namespace
                        .stat_fs(bucket)
                        .await
                        .ok()
                        .and_then(|stat| stat.disks);
                    let mut state = this.0.lock();
                    state.record(space.unwrap_or_default(), Instant::now());
                    state.is_querying = false;
                }),
            );
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }

    /// Reports full disks to the OM, and returns whether it is collecting garbage. Fails during an outage.
    pub(super) async fn expects_space(
        &self,
        namespace: &Namespace,
        bucket: DirRef,
    ) -> Result<bool> {
        self.0.lock().refused = Some(Instant::now());
        let space = match namespace.request_space(bucket).await {
            Ok(stat) => stat.disks,
            Err(ClientError::Om { status, .. }) if status != Status::KeyAllocationError => None,
            Err(outage) => return Err(outage),
        };
        let (mut state, now) = (self.0.lock(), Instant::now());
        state.record(space.unwrap_or_default(), now);
        Ok(state.is_collecting(now))
    }

    pub(super) fn is_out_of_space(&self) -> bool {
        self.0
            .lock()
            .refused
            .is_some_and(|at| at.elapsed() < HORIZON)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn space(available: u64, reclaimable: u64) -> DiskSpace {
        DiskSpace {
            available: available * MIB,
            reclaimable: reclaimable * MIB,
        }
    }

    #[test]
    fn writers_are_slowed_only_while_garbage_exceeds_the_free_space() {
        let now = Instant::now();
        for (available, reclaimable, millis) in [
            (100, 99, 0),
            (0, 0, 0),
            (100, 500, 100),
            (50, 500, 200),
            (0, 500, 500),
        ] {
            let mut state = State::new(now);
            state.record(space(available, reclaimable), now);
            assert_eq!(state.charge(MIB, now), Duration::ZERO);
            assert_eq!(state.charge(MIB, now), Duration::from_millis(millis));
            assert_eq!(state.rate(now + HORIZON), None, "the reply has expired");
        }
    }

    #[test]
    fn a_stuck_collector_is_not_awaited_until_it_moves_again() {
        let start = Instant::now();
        let mut state = State::new(start);
        for (seconds, garbage, is_awaited) in [
            (0, 9, true),
            (50, 9, true),
            (70, 9, false),
            (80, 8, true),
            (81, 0, false),
        ] {
            let now = start + Duration::from_secs(seconds);
            state.record(space(0, garbage), now);
            assert_eq!(state.is_collecting(now), is_awaited, "after {seconds} s");
        }
    }
}
