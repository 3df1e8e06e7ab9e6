//! The leading OM does not trust its wall clock.

use super::time;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let Some(om) = seen.om().filter(|om| om.clock_doubt_ms > 0) else {
        return Vec::new();
    };
    let problem = format!(
        "the OM leader does not trust its clock for another {}",
        time(om.clock_doubt_ms)
    );
    let finding = Finding::new(Warning, problem)
        .cause("the leader's clock has jumped by more than a day, or the OMs were down for that long")
        .effect("the trash and abandoned uploads are cleaned up later than usual. Check the date on the leader's host before you confirm the clock, because a wrong date causes data to be deleted early")
        .command("ozone admin om confirm-clock");
    vec![finding]
}
