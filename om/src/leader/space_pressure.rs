//! Whether the datanodes are short of space. The leader then frees garbage without its usual delays.

use std::time::Duration;

use parking_lot::Mutex;

/// How long one report of a shortage counts.
const LIFETIME: Duration = Duration::from_secs(20);

/// The monotonic time until which space counts as short.
#[derive(Default)]
pub(crate) struct SpacePressure(Mutex<Duration>);

impl SpacePressure {
    /// Reports a shortage.
    pub(crate) fn raise(&self, now: Duration) {
        *self.0.lock() = now + LIFETIME;
    }

    pub(crate) fn is_high(&self, now: Duration) -> bool {
        now < *self.0.lock()
    }
}
