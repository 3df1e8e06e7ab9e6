//! Whether the last pass of lifecycle has carried out all rules, for the doctor.

use std::mem::discriminant;
use std::time::Duration;

use ozone_proto::monitor::LifecycleStall;
use ozone_proto::monitor::lifecycle_stall::Cause;
use parking_lot::Mutex;

/// The monotonic time at which a stall began, and its latest cause.
#[derive(Default)]
pub(crate) struct LifecycleStatus(Mutex<Option<(Duration, Cause)>>);

impl LifecycleStatus {
    /// Records the outcome of a pass, and returns for how long this kind of cause has lasted.
    pub(crate) fn record(&self, cause: Option<Cause>, now: Duration) -> Option<Duration> {
        let mut stall = self.0.lock();
        let (old, cause) = (stall.take(), cause?);
        let old = old.filter(|(_, old)| discriminant(old) == discriminant(&cause));
        let since = old.map_or(now, |(since, _)| since);
        *stall = Some((since, cause));
        Some(now.saturating_sub(since))
    }

    pub(crate) fn report(&self, now: Duration) -> Option<LifecycleStall> {
        let (since, cause) = self.0.lock().clone()?;
        Some(LifecycleStall {
            cause: Some(cause),
            age_ms: now.saturating_sub(since).as_millis() as u64,
        })
    }
}
