//! The timeouts of one group, which follow its measured delays (docs/design/raft.md).
//!
//! They decide only when a member gives up waiting. No read relies on them: the lease is a constant.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_common::clock::TICK;
use ozone_common::latency::Latency;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use crate::RaftOptions;

/// Pacing. Measurements and failed elections raise no timeout above this.
const MAX_TIMEOUT: Duration = Duration::from_secs(10);
/// Pacing. The round trip to a member that was silent for so long is forgotten.
const PEER_MEMORY: Duration = Duration::from_secs(60);

/// The typical delays that one member has measured.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Timings {
    /// One fsync of the log. Zero before the first.
    pub fsync: Duration,
    /// By member, without its disk. In a pipeline, only the leader measures them.
    pub round_trips: Vec<(Uuid, Duration)>,
}

/// A [`Latency`] that threads share.
#[derive(Debug)]
pub(crate) struct Meter {
    start: std::time::Instant,
    latency: Mutex<Latency>,
}

impl Default for Meter {
    fn default() -> Self {
        Self {
            start: std::time::Instant::now(),
            latency: Mutex::default(),
        }
    }
}

impl Meter {
    pub(crate) fn record(&self, took: Duration) {
        self.latency.lock().record(self.start.elapsed(), took);
    }

    fn recurring(&self) -> Duration {
        self.latency.lock().recurring(self.start.elapsed())
    }

    fn typical(&self) -> Duration {
        self.latency.lock().typical()
    }
}

/// The last request of a leader.
#[derive(Debug, Clone, Copy)]
struct Contact {
    at: Instant,
    term: u64,
    /// The leader's [`Timing::idle_pause`].
    idle_pause: Duration,
}

/// Turns the delays of one member into its timeouts.
#[derive(Debug)]
pub(crate) struct Timing {
    options: RaftOptions,
    fsync: Arc<Meter>,
    /// With the time of the last sample.
    round_trips: Mutex<BTreeMap<Uuid, (Instant, Meter)>>,
    /// The gaps between the requests of one leader. It sends a heartbeat only after the reply to the last, so they show
    /// the round trip, and a lack of CPU on either side.
    gaps: Meter,
    contact: Mutex<Option<Contact>>,
    leads_idle_group: AtomicBool,
}

impl Timing {
    pub(crate) fn new(options: &RaftOptions, fsync: Arc<Meter>) -> Self {
        Self {
            options: options.clone(),
            fsync,
            round_trips: Mutex::default(),
            gaps: Meter::default(),
            contact: Mutex::default(),
            leads_idle_group: AtomicBool::new(false),
        }
    }

    pub(crate) fn record_round_trip(&self, peer: Uuid, took: Duration) {
        let (mut peers, now) = (self.round_trips.lock(), Instant::now());
        peers.retain(|_, (at, _)| now - *at < PEER_MEMORY);
        let (at, meter) = peers.entry(peer).or_insert_with(|| (now, Meter::default()));
        *at = now;
        meter.record(took);
    }

    /// Records whether this member leads an idle group. Returns the previous value.
    pub(crate) fn set_idle(&self, is_idle: bool) -> bool {
        self.leads_idle_group.swap(is_idle, Ordering::SeqCst)
    }

    /// Returns the time that this leader adds to its heartbeat interval. Zero unless the group is idle.
    pub(crate) fn idle_pause(&self) -> Duration {
        match self.leads_idle_group.load(Ordering::SeqCst) {
            true => TICK.saturating_sub(self.options.heartbeat),
            false => Duration::ZERO,
        }
    }

    /// Returns the silence after which a heartbeat of an idle group is overdue.
    pub(crate) fn idle_silence(&self) -> Duration {
        TICK + self.options.heartbeat
    }

    /// Returns how long a heartbeat of an idle group waits for its reply. The next one still precedes any election.
    pub(crate) fn idle_reply_timeout(&self) -> Duration {
        self.options.read_lease()
    }

    /// Returns whether a leader has declared the group idle, and its next heartbeat is not overdue.
    pub(crate) fn follows_idle_leader(&self) -> bool {
        let last = *self.contact.lock();
        last.is_some_and(|last| {
            !last.idle_pause.is_zero() && last.at.elapsed() < self.idle_silence()
        })
    }

    /// Returns whether the typical and the last round trip to `peer` are far below the heartbeat interval.
    pub(crate) fn is_near(&self, peer: Uuid) -> bool {
        self.round_trips
            .lock()
            .get(&peer)
            .is_some_and(|(_, meter)| {
                let latency = meter.latency.lock();
                latency.typical().max(latency.latest()) < self.options.heartbeat / 2
            })
    }

    /// Records a request of the leader of `term`. The `idle_pause` that it announces is no delay.
    pub(crate) fn record_contact(&self, term: u64, idle_pause: Duration) {
        let at = Instant::now();
        let before = self.contact.lock().replace(Contact {
            at,
            term,
            idle_pause,
        });
        let gap = before
            .filter(|before| before.term == term)
            .map(|before| (at - before.at).saturating_sub(before.idle_pause));
        // A far longer gap was an outage, which says nothing about the speed of a running leader.
        if let Some(gap) =
            gap.filter(|gap| *gap > self.options.heartbeat && *gap < self.election_timeout() * 2)
        {
            self.gaps.record(gap);
        }
    }

    /// Returns the time since the last request of a leader.
    pub(crate) fn silence(&self) -> Option<Duration> {
        self.contact.lock().map(|last| last.at.elapsed())
    }

    /// Returns how long an exchange with a quorum may take, without disks. A slow minority does not count.
    pub(crate) fn network_delay(&self) -> Duration {
        self.quorum_round_trip().max(self.gaps.recurring())
    }

    /// Returns the round trip to the nearest quorum if it is near the configured timeout, from which on openraft refuses
    /// all writes.
    pub(crate) fn excessive_round_trip(&self) -> Option<Duration> {
        let limit = self.options.min_election_timeout() * 2 / 3;
        Some(self.quorum_round_trip()).filter(|time| *time > limit)
    }

    fn quorum_round_trip(&self) -> Duration {
        let peers = self.round_trips.lock();
        let mut times: Vec<_> = peers.values().map(|(_, meter)| meter.recurring()).collect();
        times.retain(|time| !time.is_zero());
        times.sort_unstable();
        let quorum = times.get(times.len().saturating_sub(1) / 2).copied();
        quorum.unwrap_or_default()
    }

    /// Returns how long a leader may be silent, and how long a leader waits for its quorum.
    pub(crate) fn election_timeout(&self) -> Duration {
        let measured = (self.fsync.recurring() + self.network_delay()) * 3;
        measured
            .min(MAX_TIMEOUT)
            .max(self.options.min_election_timeout())
    }

    /// Returns how long an election needs from a vote to the first request of the winner.
    ///
    /// The candidate, the voter and again the winner each store a vote, with two fsyncs. The last fsync counts too,
    /// because an idle member may have no other sample.
    pub(crate) fn election_time(&self) -> Duration {
        let latest = self.fsync.latency.lock().latest();
        (latest.max(self.fsync.recurring()) * 6 + self.network_delay() * 3).min(MAX_TIMEOUT)
    }

    /// Returns how long an election may take after `failed` others. The growth covers the disks of the other members,
    /// which this one cannot measure.
    pub(crate) fn vote_timeout(&self, failed: u32) -> Duration {
        let grown = (self.options.lease / 2).saturating_mul(2_u32.saturating_pow(failed));
        (grown + self.election_time()).min(MAX_TIMEOUT)
    }

    /// Lengthens a deadline that suits fast hardware by the same factor as the election timeout.
    pub(crate) fn stretch(&self, deadline: Duration) -> Duration {
        let nominal = self.options.nominal_election_timeout();
        deadline.mul_f64(self.election_timeout().div_duration_f64(nominal).max(1.0))
    }

    /// Returns how long a request waits for its reply. Never less than the election timeout, which covers a vote.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.stretch(self.options.request_timeout)
            .max(self.election_timeout())
    }

    pub(crate) fn sustained_fsync(&self) -> Option<Duration> {
        self.fsync
            .latency
            .lock()
            .sustained(self.fsync.start.elapsed())
    }

    pub(crate) fn timings(&self) -> Timings {
        let peers = self.round_trips.lock();
        let recent = peers
            .iter()
            .filter(|(_, (at, _))| at.elapsed() < PEER_MEMORY);
        Timings {
            fsync: self.fsync.typical(),
            round_trips: recent
                .map(|(id, (_, meter))| (*id, meter.typical()))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn measured(fsync_ms: u32, round_trips_ms: [u32; 2]) -> Timing {
        let timing = Timing::new(&RaftOptions::service(1), Default::default());
        for _ in 0..2 {
            timing.fsync.record(MS * fsync_ms);
            for (ms, peer) in round_trips_ms.into_iter().zip(0..) {
                timing.record_round_trip(Uuid::from_u128(peer), MS * ms);
            }
        }
        timing
    }

    #[test]
    fn timeouts_follow_the_disk_and_the_nearest_quorum_within_bounds() {
        assert_eq!(measured(10, [1, 1]).election_timeout(), MS * 900);
        assert_eq!(measured(10, [1, 700]).election_timeout(), MS * 900);
        assert_eq!(measured(0, [400, 700]).election_timeout(), MS * 1200);
        assert_eq!(measured(599, [1, 1]).stretch(MS * 2000), MS * 4000);
        assert_eq!(measured(60_000, [1, 1]).election_timeout(), MAX_TIMEOUT);
    }

    #[test]
    fn a_request_waits_for_the_configured_time_and_at_least_for_an_election() {
        let timeouts = [1, 3000].map(|ms| {
            let options = RaftOptions {
                request_timeout: MS * ms,
                ..RaftOptions::service(1)
            };
            Timing::new(&options, Default::default()).request_timeout()
        });
        assert_eq!(timeouts, [MS * 900, MS * 3000]);
    }

    #[test]
    fn an_announced_pause_lengthens_no_timeout() {
        let is_lengthened = |gap: Duration, idle_pause: Duration| {
            let timing = measured(0, [0, 0]);
            for _ in 0..3 {
                timing.record_contact(1, idle_pause);
                timing.contact.lock().as_mut().unwrap().at -= gap;
            }
            timing.election_timeout() > MS * 900
        };
        assert!(is_lengthened(MS * 500, Duration::ZERO));
        assert!(!is_lengthened(MS * 500, MS * 500));
        assert!(is_lengthened(MS * 1000, MS * 500));
    }

    #[test]
    fn only_a_slow_quorum_needs_a_higher_timeout() {
        assert_eq!(measured(0, [350, 900]).excessive_round_trip(), None);
        assert_eq!(
            measured(0, [700, 900]).excessive_round_trip(),
            Some(MS * 700)
        );
    }

    #[test]
    fn each_failed_election_gives_the_next_more_time() {
        let timeouts = [0, 1, 2, 99].map(|failed| measured(0, [0, 0]).vote_timeout(failed));
        assert_eq!(timeouts, [MS * 300, MS * 600, MS * 1200, MAX_TIMEOUT]);
    }
}
