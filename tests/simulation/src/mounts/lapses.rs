//! Finds the times in which a mount had no leases, from its cache resets and from the validity of its replies.

use std::time::Duration;

use super::mount::Mount;
use crate::check::{CATCH_UP, Lapse, NEVER};
use crate::trace;

const LEASE: Duration = Duration::from_secs(1);

impl Mount {
    /// A lapse begins when the last lease before a reset or a takeover ends. A later renewal proves its end.
    pub(super) fn lapses(&self) -> Vec<Lapse> {
        let leases = self.driver.leases();
        let around = |reset: Duration| {
            let before = leases.iter().filter(|it| it.start <= reset);
            let renewed = leases
                .iter()
                .find(|it| it.end > reset.saturating_add(LEASE));
            Lapse {
                via: self.via,
                since: before.map(|it| it.end).max().unwrap_or_default().min(reset),
                until: renewed.map_or(NEVER, |it| it.start + CATCH_UP),
            }
        };
        // The first reset only begins the session. One more may be on its way.
        let resets = trace::cache_resets(self.host.name(), self.started);
        let start = Lapse {
            via: self.via,
            since: self.started,
            until: leases.first().map_or(NEVER, |it| it.start),
        };
        let later = resets
            .into_iter()
            .skip(1)
            .chain(self.takeovers.iter().copied());
        let later = later.chain([NEVER]).map(around);
        later.chain([start]).collect()
    }
}
