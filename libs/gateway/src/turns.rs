//! Admits authenticated requests by user, so that a flood waits in its own queue (docs/design/metadata.md).

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::memory::MAX_WAIT;
use super::slots::{Claim, MAX_CONNECTIONS, Slot};
use ozone_admission::{Admission, Busy, Limits, Permit, Sharing};

/// Below the number of connections, so that a new connection always finds an idle one to replace.
const MAX_REQUESTS: usize = MAX_CONNECTIONS / 8 * 7;
const MAX_WAITING: usize = 2048;
/// High enough to fill the groups in which small uploads and deletions are committed. The first request of a second user
/// competes with all these.
const TURNS_PER_CORE: usize = 64;
const LISTING_COST: usize = 16;
/// A longer request continues without its turn. It mostly waits for its client or a lease, and must not hold up others.
const MAX_TURN: Duration = Duration::from_millis(500);
/// Beside another user, a user gets this many times fewer turns: seven for each core.
const SHARED_FACTOR: usize = 8;
/// The few turns of a shared gateway end sooner, so that clients on slow links still start many requests.
const MAX_SHARED_TURN: Duration = Duration::from_millis(125);

/// The kind of a request, which decides its cost.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    /// Handles few rows.
    Plain,
    /// May return a full page of rows.
    Listing,
}

/// The requests of all connections.
pub(super) struct Turns {
    /// The admitted requests, until the end of their responses.
    requests: Admission,
    running: Admission,
    sharing: Sharing,
}

/// The admission of one request. The listener puts it into the request's extensions. Cheap to clone.
#[derive(Clone)]
pub struct Ticket(Arc<State>);

struct State {
    turns: Arc<Turns>,
    slot: Arc<Slot>,
    admitted: OnceLock<(Permit, Claim)>,
    /// With its longest duration.
    turn: Mutex<Option<(Permit, Duration)>>,
    turn_began: Notify,
}

impl Turns {
    pub(super) fn new(cores: usize) -> Arc<Self> {
        let limits = |capacity, queue| Limits {
            capacity,
            queue,
            wait: MAX_WAIT,
        };
        let turns = cores.max(2) * TURNS_PER_CORE;
        let running = Admission::new("gateway_turns", limits(turns, MAX_WAITING));
        Arc::new(Self {
            requests: Admission::new("gateway_requests", limits(MAX_REQUESTS, 0)),
            sharing: Sharing::new(&running, &running, SHARED_FACTOR),
            running,
        })
    }

    pub(super) fn ticket(self: &Arc<Self>, slot: Arc<Slot>) -> Ticket {
        Ticket(Arc::new(State {
            turns: self.clone(),
            slot,
            admitted: OnceLock::new(),
            turn: Mutex::default(),
            turn_began: Notify::new(),
        }))
    }
}

impl Ticket {
    /// Waits for the turn of the authenticated `user`. Fails at once if that user has too many requests. A request must
    /// change nothing before, because its connection may still be closed for another.
    pub async fn admit(&self, user: &str, work: Work) -> Result<(), Busy> {
        if self.0.admitted.get().is_some() {
            return Ok(());
        }
        let permit = self.0.turns.requests.acquire(user, 1).await?;
        let claim = self.0.slot.claim(user).ok_or(Busy)?;
        self.0.admitted.get_or_init(|| (permit, claim));
        self.take_turn(user, work).await
    }

    /// Fetches a page of a streamed listing, in a new turn if the request's first has ended.
    pub async fn page<F: Future>(&self, fetch: F) -> Result<F::Output, Busy> {
        let has_turn = self.0.turn.lock().is_some();
        if has_turn {
            return Ok(fetch.await);
        }
        self.take_turn(&self.0.slot.user(), Work::Listing).await?;
        Ok(self.attend(fetch).await)
    }

    async fn take_turn(&self, user: &str, work: Work) -> Result<(), Busy> {
        let cost = match work {
            Work::Plain => 1,
            Work::Listing => LISTING_COST,
        };
        let duration = match self.0.turns.sharing.arrive(user) {
            true => MAX_SHARED_TURN,
            false => MAX_TURN,
        };
        let turn = self.0.turns.running.acquire(user, cost).await?;
        *self.0.turn.lock() = Some((turn, duration));
        self.0.turn_began.notify_one();
        Ok(())
    }

    /// Runs `handler`, and ends the request's turn with it or after its longest duration.
    pub(super) async fn attend<F: Future>(&self, handler: F) -> F::Output {
        let mut handler = pin!(handler);
        let expiry = async {
            self.0.turn_began.notified().await;
            let duration = self.0.turn.lock().as_ref().map_or(MAX_TURN, |it| it.1);
            tokio::time::sleep(duration).await;
        };
        let finished = tokio::select! {
            biased;
            output = &mut handler => Some(output),
            () = expiry => None,
        };
        *self.0.turn.lock() = None;
        match finished {
            Some(output) => output,
            None => handler.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::slots::Slots;

    fn ticket(turns: &Arc<Turns>) -> Ticket {
        turns.ticket(Slots::default().open(Ipv4Addr::LOCALHOST.into()))
    }

    /// Returns how many of `count` requests run, wait and are refused, and a value that keeps them.
    fn send(
        turns: &Arc<Turns>,
        user: &'static str,
        work: Work,
        count: usize,
    ) -> ([usize; 3], impl Sized + use<>) {
        let (mut counts, mut kept) = ([0; 3], Vec::new());
        for _ in 0..count {
            let ticket = ticket(turns);
            let own = ticket.clone();
            let mut request = Box::pin(async move { own.admit(user, work).await });
            match request
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
            {
                Poll::Ready(Ok(())) => counts[0] += 1,
                Poll::Pending => counts[1] += 1,
                Poll::Ready(Err(Busy)) => counts[2] += 1,
            }
            kept.push((ticket, request));
        }
        (counts, kept)
    }

    #[tokio::test]
    async fn a_light_user_passes_a_flood_whose_excess_is_refused_at_once() {
        for (work, alone, shared) in [(Work::Plain, 112, 14), (Work::Listing, 7, 1)] {
            let turns = Turns::new(2);
            let (counts, flood) = send(&turns, "bob", work, alone + 1800);
            assert_eq!(counts, [alone, 1792, 8]);
            assert_eq!(send(&turns, "ann", work, 1).0, [1, 0, 0]);
            drop(flood);
            assert_eq!(send(&turns, "bob", work, 100).0, [shared, 100 - shared, 0]);
        }
    }

    #[tokio::test]
    async fn the_backlog_of_a_flood_slows_down_only_beside_another_user() {
        let turns = Turns::new(2);
        let running = send(&turns, "bob", Work::Listing, 7);
        let _backlog = send(&turns, "bob", Work::Listing, 20);
        assert_eq!(send(&turns, "ann", Work::Plain, 1).0, [1, 0, 0]);
        drop(running);
        assert_eq!(turns.running.held_by("bob"), LISTING_COST);
        turns.sharing.let_period_pass();
        assert_eq!(send(&turns, "bob", Work::Plain, 1).0, [0, 1, 0]);
        assert_eq!(turns.running.held_by("bob"), 7 * LISTING_COST);
    }

    #[tokio::test]
    async fn a_blocked_request_gives_up_its_turn() {
        let turns = Turns::new(2);
        let _others = send(&turns, "bob", Work::Listing, 6);
        let (blocked, next) = (ticket(&turns), ticket(&turns));
        let handler = async {
            blocked.admit("bob", Work::Listing).await?;
            next.admit("bob", Work::Listing).await
        };
        assert_eq!(blocked.attend(handler).await, Ok(()));
    }
}
