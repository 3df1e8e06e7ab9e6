//! Detects out-of-order reports from a datanode.
//!
//! A datanode whose heartbeat times out sends the next one anyway. After a pause, SCM finds several reports at once and
//! may process the oldest last. Without sequence numbers, a closed replica would then count as open until its next
//! change.

/// Incarnation and sequence number of the last accepted report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ReportSequence {
    incarnation: u64,
    number: u64,
}

/// How a report relates to the last accepted one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportOrder {
    /// The report is newer and must be applied.
    Next,
    /// A newer report was already applied.
    Late,
    /// The sender is not the process that registered last.
    OtherIncarnation,
}

impl ReportSequence {
    /// Classifies and records a registration. A new incarnation restarts the sequence.
    pub(crate) fn register(&mut self, incarnation: u64, number: u64) -> ReportOrder {
        match self.incarnation == incarnation {
            true => self.heartbeat(incarnation, number),
            false => {
                *self = Self {
                    incarnation,
                    number,
                };
                ReportOrder::Next
            }
        }
    }

    /// Classifies and records a heartbeat.
    pub(crate) fn heartbeat(&mut self, incarnation: u64, number: u64) -> ReportOrder {
        if incarnation != self.incarnation {
            return ReportOrder::OtherIncarnation;
        }
        if number <= self.number {
            return ReportOrder::Late;
        }
        self.number = number;
        ReportOrder::Next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_reports_and_old_incarnations_are_detected() {
        let mut report_sequence = ReportSequence::default();
        assert_eq!(report_sequence.register(7, 1), ReportOrder::Next);
        assert_eq!(report_sequence.heartbeat(7, 3), ReportOrder::Next);
        assert_eq!(report_sequence.heartbeat(7, 2), ReportOrder::Late);
        assert_eq!(report_sequence.register(7, 1), ReportOrder::Late);
        assert_eq!(report_sequence.register(8, 1), ReportOrder::Next);
        assert_eq!(
            report_sequence.heartbeat(7, 4),
            ReportOrder::OtherIncarnation
        );
        assert_eq!(report_sequence.heartbeat(8, 2), ReportOrder::Next);
    }
}
