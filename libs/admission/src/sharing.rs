//! Shortens the queues behind a pool while several users are active.
//!
//! A fair queue gives Ann the next permit, but her request then shares the processor with all that Bob's permits run. So a
//! sole user may run enough requests to hide any latency, and concurrent users may run far fewer.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Admission;

/// How long a resource counts as shared after the requests of two users have met.
pub const SHARED_PERIOD: Duration = Duration::from_secs(5);

/// Lowers each user's part of a pool while users meet.
#[derive(Debug)]
pub struct Sharing {
    watched: Admission,
    limited: Admission,
    factor: usize,
    /// Set while `limited` has a ceiling.
    last_met: Mutex<Option<Instant>>,
}

impl Sharing {
    /// Divides a user's part of `limited` by `factor` when two users meet in `watched`.
    pub fn new(watched: &Admission, limited: &Admission, factor: usize) -> Self {
        Self {
            watched: watched.clone(),
            limited: limited.clone(),
            factor,
            last_met: Mutex::default(),
        }
    }

    /// Records the arrival of a request, and returns whether the pool now counts as shared.
    pub fn arrive(&self, user: &str) -> bool {
        let mut last_met = self.last_met.lock();
        if self.watched.serves_other_than(user) {
            if last_met.replace(Instant::now()).is_none() {
                self.limited.set_ceiling(self.limited.share() / self.factor);
            }
        } else if last_met.is_some_and(|it| it.elapsed() >= SHARED_PERIOD) {
            *last_met = None;
            self.limited.set_ceiling(usize::MAX);
        }
        last_met.is_some()
    }

    /// Behaves as if no two users had met for [`SHARED_PERIOD`]. For tests.
    #[doc(hidden)]
    pub fn let_period_pass(&self) {
        *self.last_met.lock() = Some(Instant::now() - SHARED_PERIOD);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Limits;

    #[test]
    fn a_user_gets_fewer_permits_only_for_a_time_after_meeting_another() {
        let limits = Limits {
            capacity: 64,
            queue: 0,
            wait: Duration::ZERO,
        };
        let pool = Admission::new("test", limits);
        let sharing = Sharing::new(&pool, &pool, 8);
        let flood = || Vec::from_iter(std::iter::from_fn(|| pool.try_acquire("bob", 1)));
        let running = flood();
        assert_eq!((running.len(), sharing.arrive("bob")), (56, false));
        assert!(sharing.arrive("ann"));
        drop(running);
        assert_eq!((sharing.arrive("bob"), flood().len()), (true, 7));
        sharing.let_period_pass();
        assert_eq!((sharing.arrive("bob"), flood().len()), (false, 56));
    }
}
