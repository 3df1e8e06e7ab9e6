//! The leading OM does not carry out all lifecycle rules.

use ozone_proto::monitor::LifecycleStall;
use ozone_proto::monitor::lifecycle_stall::Cause;

use super::{quoted, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

/// Any restart of SCM can fail a pass, so a younger failure is only a notice.
const WARNING_AGE_MS: u64 = 600_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    Vec::from_iter(
        seen.om()
            .and_then(|om| finding(om.lifecycle_stall.as_ref()?)),
    )
}

fn finding(stall: &LifecycleStall) -> Option<Finding> {
    const EFFECT: &str = "data is not deleted or converted when the rules require it";
    Some(match stall.cause.as_ref()? {
        Cause::Disabled(_) => Finding::new(Notice, "lifecycle rules exist, but are turned off")
            .cause("the OM leader runs with ozone.lifecycle.service.enabled=false")
            .effect(EFFECT)
            .command("ozone admin om roles"),
        Cause::ClockPauseMs(rest_ms) => Finding::new(Warning, format!("lifecycle rules are paused for another {}", time(*rest_ms)))
            .cause("the OM leader's clock has jumped by more than a day, or the OMs were down for that long")
            .effect("nothing expires. Check the date on the leader's host before you confirm the clock, because a wrong date causes data to be deleted early")
            .command("ozone admin om confirm-clock"),
        Cause::Failure(failure) => {
            let severity = if stall.age_ms < WARNING_AGE_MS { Notice } else { Warning };
            let problem = format!("lifecycle rules have been failing for {}, currently in {}", time(stall.age_ms), failure.bucket);
            Finding::new(severity, problem)
                .about(&failure.bucket)
                .cause(failure.error.clone())
                .effect(EFFECT)
                .command(format!("ozone sh bucket lifecycle list {}", quoted(&failure.bucket)))
        }
    })
}
