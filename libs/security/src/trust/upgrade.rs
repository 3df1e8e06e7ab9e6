//! Spreads the renewals of the certificates of 0.5.0, which a finalization makes due in all processes at once.

use std::time::Duration;

use ozone_common::rng::Rng;

use crate::live::LiveCredentials;

/// Pacing. A rotation has no such delay, because its end locks a late holder out.
const SPREAD_MS: u64 = 20_000;

/// The monotonic time of one holder's renewal, once SCM offers it.
#[derive(Default)]
pub(crate) struct UpgradeTurn(Option<Duration>);

impl UpgradeTurn {
    /// For a process that may end before a later turn.
    pub(crate) const AT_ONCE: Self = Self(Some(Duration::ZERO));

    /// Whether the holder of `live` should renew it at the monotonic time `now`.
    pub(crate) fn has_come(
        &mut self,
        live: &LiveCredentials,
        now: Duration,
        rng: &dyn Rng,
    ) -> bool {
        if !live.checks().list.short_oids || live.credentials().has_short_oids() {
            self.0 = None;
            return false;
        }
        let choose = || now + Duration::from_millis(rng.below(SPREAD_MS));
        *self.0.get_or_insert_with(choose) <= now
    }
}
