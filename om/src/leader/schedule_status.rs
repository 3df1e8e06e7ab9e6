//! The snapshot schedules that are overdue, for the doctor. A pass either serves a due schedule or records its failure, so
//! only a pass that does not end can hide one.

use std::time::Duration;

use ozone_proto::monitor::OverdueSchedule;
use parking_lot::Mutex;

/// All schedules count as overdue if no pass has ended for this long.
const MAX_SILENCE: Duration = Duration::from_secs(120);
const MAX_REPORTED: usize = 20;

/// The monotonic time at which the last pass ended, and its failures.
pub(crate) struct ScheduleStatus(Mutex<(Duration, Vec<OverdueSchedule>)>);

impl ScheduleStatus {
    pub(crate) fn new(now: Duration) -> Self {
        Self(Mutex::new((now, Vec::new())))
    }

    /// Records the end of a pass.
    pub(crate) fn record(&self, mut failures: Vec<OverdueSchedule>, now: Duration) {
        failures.sort_by(|a, b| (b.age_ms, &a.bucket).cmp(&(a.age_ms, &b.bucket)));
        failures.truncate(MAX_REPORTED);
        *self.0.lock() = (now, failures);
    }

    pub(crate) fn report(&self, now: Duration) -> Vec<OverdueSchedule> {
        let (ended, failures) = self.0.lock().clone();
        let silence = now.saturating_sub(ended);
        if silence < MAX_SILENCE {
            return failures;
        }
        vec![OverdueSchedule {
            bucket: String::new(),
            error: "the leading OM has not finished its pass over the schedules: see its log"
                .into(),
            age_ms: silence.as_millis() as u64,
        }]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_that_does_not_end_makes_the_schedules_overdue() {
        let status = ScheduleStatus::new(Duration::ZERO);
        assert_eq!(status.report(MAX_SILENCE / 2), []);
        assert_eq!(status.report(MAX_SILENCE).len(), 1);
        status.record(Vec::new(), MAX_SILENCE);
        assert_eq!(status.report(MAX_SILENCE), []);
    }
}
