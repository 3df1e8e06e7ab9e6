//! The grace period of a new leader (docs/design/caching.md): sessions may still cache under the leases of an earlier one.

use std::collections::HashSet;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_model::grants::PAGE_LEASE;
use ozone_proto::namespace::SessionRow;
use ozone_telemetry::metric;
use tokio::sync::watch;

use super::LEASE_DURATION;

/// Assumption: a session that keeps renewing has dropped the pages of its open files this long after the start of a tenure.
const MAX_RESET_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct GracePeriod(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// The sessions that have not acknowledged a cache reset.
    sessions: HashSet<u64>,
    /// Those of `sessions` whose leases have expired by their own clocks.
    lapsed: HashSet<u64>,
    /// Those of `sessions` that may have open files, and whose pages may have outlasted their leases.
    readers: HashSet<u64>,
    /// No earlier leader has granted a lease after this time.
    since: Duration,
    /// Until when changes wait for the resets.
    until: Duration,
}

impl State {
    /// Returns whether no session other than `session` remains.
    fn only(&self, session: u64) -> bool {
        self.sessions.iter().all(|known| *known == session)
    }

    fn has_no_other_reader(&self, session: u64) -> bool {
        self.readers.iter().all(|known| *known == session)
    }

    fn others_are_in(&self, set: &HashSet<u64>, session: u64) -> bool {
        self.sessions.difference(set).all(|known| *known == session)
    }
}

impl GracePeriod {
    pub(super) fn begin(&self, sessions: &[&SessionRow], since: Duration) {
        // A dormant session had outlasted its pages under an earlier leader.
        let readers = sessions.iter().filter(|row| row.dormant_ms == 0);
        self.0.send_replace(State {
            sessions: sessions.iter().map(|row| row.id).collect(),
            readers: readers.map(|row| row.id).collect(),
            lapsed: HashSet::new(),
            since,
            until: since + LEASE_DURATION,
        });
    }

    /// Records that `session` has reset its cache.
    pub(super) fn end_for(&self, session: u64) {
        self.has_no_open_file(session);
        self.0
            .send_if_modified(|state| state.sessions.remove(&session));
    }

    /// Records that the kernel of `session` serves no page from before without a call.
    pub(super) fn has_no_open_file(&self, session: u64) {
        self.0
            .send_if_modified(|state| state.readers.remove(&session));
    }

    /// Whether a session other than `session` may still read pages from before.
    pub(super) fn has_pages(&self, session: u64, now: Duration) -> bool {
        let state = self.0.borrow();
        now < state.since + PAGE_LEASE && !state.has_no_other_reader(session)
    }

    /// Waits until [`has_pages`](Self::has_pages) is false.
    pub(super) async fn wait_for_pages(&self, session: u64, clock: &dyn Clock) {
        let done = |state: &State| state.has_no_other_reader(session);
        self.wait(done, clock, |state| state.since + PAGE_LEASE)
            .await;
    }

    /// Records that `session` has no lease from before.
    pub(super) fn lapsed(&self, session: u64) {
        self.0.send_if_modified(|state| {
            state.sessions.contains(&session) && state.lapsed.insert(session)
        });
    }

    /// Records a renewal of a session that still resets its cache. A period that has ended stays so.
    pub(super) fn extend_for(&self, session: u64, now: Duration) {
        self.0.send_if_modified(|state| {
            if now < state.until && state.sessions.contains(&session) {
                let until = (now + LEASE_DURATION).min(state.since + MAX_RESET_TIME);
                if until > state.until && until == state.since + MAX_RESET_TIME {
                    metrics::counter!(metric::TIME_ASSUMPTION_BREACHES, "assumption" => "grace_period").increment(1);
                    tracing::warn!(
                        session,
                        "a mount is slow to drop its cache: the grace period ends without it"
                    );
                }
                state.until = state.until.max(until);
            }
            // Waiters read the new time when the old one has passed.
            false
        });
    }

    /// Returns whether no session other than `session` can have a cache from before.
    pub(super) fn is_over(&self, session: u64, now: Duration) -> bool {
        let state = self.0.borrow();
        state.only(session) || now >= state.until
    }

    /// Waits for the old leases of other sessions. Buffered changes wait only for this, or two sessions would wait for
    /// each other.
    pub(super) async fn wait_for_leases(&self, session: u64, clock: &dyn Clock) {
        let done = |state: &State| state.others_are_in(&state.lapsed, session);
        self.wait(done, clock, |state| state.since + LEASE_DURATION)
            .await;
    }

    /// Waits until [`is_over`](Self::is_over) is true.
    pub(super) async fn wait_until_over(&self, session: u64, clock: &dyn Clock) {
        self.wait(|state| state.only(session), clock, |state| state.until)
            .await;
    }

    async fn wait(
        &self,
        done: impl Fn(&State) -> bool,
        clock: &dyn Clock,
        end: impl Fn(&State) -> Duration,
    ) {
        loop {
            let left = match &*self.0.borrow() {
                state if done(state) => return,
                state => end(state).saturating_sub(clock.monotonic()),
            };
            if left.is_zero() {
                return;
            }
            let mut watching = self.0.subscribe();
            tokio::select! {
                () = clock.sleep(left) => {}
                _ = watching.wait_for(&done) => return,
            }
        }
    }
}
