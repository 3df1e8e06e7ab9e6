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
        "the leading OM doubts its clock for another {}",
        time(om.clock_doubt_ms)
    );
    let finding = Finding::new(Warning, problem)
        .cause("that clock has jumped by over a day, or the OMs were down that long")
        .effect("the trash and abandoned uploads stay longer. Check the date on that host before you confirm it: a wrong one deletes data early")
        .command("ozone admin om confirm-clock");
    vec![finding]
}
