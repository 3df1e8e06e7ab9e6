//! Replaces the clock of foyer's throttle with the standard one. The published `fastant` calibrates the CPU's counter
//! before `main`, which would add at least 20 ms of spinning to every `ozone` command.

use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};
pub use std::time::Instant;

/// An instant that threads share.
#[derive(Debug)]
pub struct Atomic(Mutex<Instant>);

impl Atomic {
    /// Starts with `instant`.
    pub fn new(instant: Instant) -> Self {
        Self(Mutex::new(instant))
    }

    /// Returns the instant.
    pub fn load(&self, _: Ordering) -> Instant {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the instant.
    pub fn store(&self, instant: Instant, _: Ordering) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = instant;
    }
}
