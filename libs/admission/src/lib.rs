//! Divides a limited resource, such as memory or running requests, among users (docs/design/metadata.md).
//!
//! A user may hold at most seven times the part that stays free. So a sole user gets seven eighths, floods get equal parts, and
//! something is left for a user that arrives later. The places in the queue are divided by the same rule.

mod ledger;
mod sharing;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::ledger::Ledger;
pub use self::sharing::{SHARED_PERIOD, Sharing};
use ozone_telemetry::metric;

/// The size of a pool.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The sum of the costs of all permits, in any unit.
    pub capacity: usize,
    /// How many requests of all users may wait.
    pub queue: usize,
    /// How long a request may wait.
    pub wait: Duration,
}

/// The user's part of the queue is full, or the request has waited too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the server is busy: reduce the request rate, and try again")]
pub struct Busy;

/// The pool of one resource. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Admission(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    name: &'static str,
    limits: Limits,
    ledger: Mutex<Ledger>,
}

/// A part of a pool, held until it is dropped.
#[derive(Debug)]
pub struct Permit {
    pool: Admission,
    user: Arc<str>,
    cost: usize,
    /// Set while `acquire` waits, so that a cancelled request leaves the queue or returns its grant.
    ticket: Option<u64>,
}

impl Admission {
    /// `pool` is the label of the metrics.
    pub fn new(pool: &'static str, mut limits: Limits) -> Self {
        limits.capacity = limits.capacity.clamp(1, usize::MAX / 2);
        Self(Arc::new(Pool {
            name: pool,
            limits,
            ledger: Mutex::new(Ledger::new(limits.capacity, limits.queue)),
        }))
    }

    /// Waits for the user's turn. Cancel-safe. The caller must hold no permit of this pool, or it may wait for itself.
    pub async fn acquire(&self, user: &str, cost: usize) -> Result<Permit, Busy> {
        let cost = cost.min(self.share());
        let (user, place) = {
            let mut ledger = self.0.ledger.lock();
            let user = ledger.name(user);
            if ledger.take(&user, cost) {
                return Ok(self.permit(user, cost));
            }
            let place = ledger.enqueue(&user, cost);
            (user, place)
        };
        let (ticket, granted) = place.ok_or_else(|| self.refuse())?;
        let mut permit = self.permit(user, cost);
        permit.ticket = Some(ticket);
        let since = Instant::now();
        let outcome = tokio::time::timeout(self.0.limits.wait, granted).await;
        metrics::histogram!(metric::ADMISSION_WAIT_SECONDS, "pool" => self.0.name)
            .record(since.elapsed().as_secs_f64());
        if !matches!(outcome, Ok(Ok(()))) {
            return Err(self.refuse());
        }
        permit.ticket = None;
        Ok(permit)
    }

    /// Returns a permit if [`acquire`](Self::acquire) would not have to wait.
    pub fn try_acquire(&self, user: &str, cost: usize) -> Option<Permit> {
        let mut permit = self.empty(user);
        permit.resize(cost).then_some(permit)
    }

    /// Returns a permit that holds nothing until it is resized.
    pub fn empty(&self, user: &str) -> Permit {
        self.permit(user.into(), 0)
    }

    /// Returns the size of the pool.
    pub fn capacity(&self) -> usize {
        self.0.limits.capacity
    }

    /// Returns the most that one user can hold. A higher cost counts as this.
    pub fn share(&self) -> usize {
        ledger::share_of(self.capacity())
    }

    /// Returns the part that no permit holds.
    pub fn free(&self) -> usize {
        self.0.ledger.lock().free()
    }

    /// Returns the number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.0.limits.queue - self.0.ledger.lock().free_places()
    }

    /// Returns the sum of the user's permits.
    pub fn held_by(&self, user: &str) -> usize {
        self.0.ledger.lock().held_by(user)
    }

    /// Whether another user holds a permit or waits for one.
    fn serves_other_than(&self, user: &str) -> bool {
        self.0.ledger.lock().serves_other_than(user)
    }

    /// Limits the sum of each user's permits, also for the requests that wait already. A user's first permit is exempt.
    pub fn set_ceiling(&self, ceiling: usize) {
        self.0.ledger.lock().set_ceiling(ceiling);
    }

    fn permit(&self, user: Arc<str>, cost: usize) -> Permit {
        Permit {
            pool: self.clone(),
            user,
            cost,
            ticket: None,
        }
    }

    /// Counts a refusal.
    pub fn refuse(&self) -> Busy {
        metrics::counter!(metric::ADMISSION_REFUSALS, "pool" => self.0.name).increment(1);
        Busy
    }
}

impl Permit {
    /// Returns the part that the permit holds.
    pub fn cost(&self) -> usize {
        self.cost
    }

    /// Changes the cost without waiting. Returns `false`, and changes nothing, if the user may not take more now.
    pub fn resize(&mut self, cost: usize) -> bool {
        let cost = cost.min(self.pool.share());
        let mut ledger = self.pool.0.ledger.lock();
        if cost < self.cost {
            ledger.release(&self.user, self.cost - cost, None);
        } else if !ledger.take(&self.user, cost - self.cost) {
            return false;
        }
        self.cost = cost;
        true
    }
}

/// Keeps `permit` until the last reference to `data` is dropped.
pub fn counted(data: Bytes, permit: impl Send + 'static) -> Bytes {
    struct Counted<P> {
        data: Bytes,
        _permit: P,
    }
    impl<P> AsRef<[u8]> for Counted<P> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    Bytes::from_owner(Counted {
        data,
        _permit: permit,
    })
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.cost > 0 {
            let mut ledger = self.pool.0.ledger.lock();
            ledger.release(&self.user, self.cost, self.ticket);
        }
    }
}
