//! A bucket has used up its quota, or nearly so.

use ozone_proto::monitor::QuotaReport;

use super::{counted, size};
use crate::Action;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    seen.om()
        .into_iter()
        .flat_map(|om| &om.quotas)
        .map(of_bucket)
        .collect()
}

fn of_bucket(quota: &QuotaReport) -> Finding {
    let (show, option): (fn(u64) -> String, _) = if quota.of_names {
        (|count| counted(count, "name"), "namespace")
    } else {
        (size, "space")
    };
    // A refused write leaves a little space.
    let slack = if quota.of_names { 0 } else { quota.limit / 100 };
    let (severity, state, effect) = match quota.used >= quota.limit - slack {
        true => (
            Warning,
            "has reached",
            "its users get EDQUOT or QuotaExceeded until they delete something",
        ),
        false => (
            Notice,
            "is close to",
            "its users will soon get EDQUOT or QuotaExceeded",
        ),
    };
    let doubled = i64::try_from(quota.limit.saturating_mul(2)).unwrap_or(i64::MAX);
    Finding::new(
        severity,
        format!("the bucket {} {state} its {option} quota", quota.bucket),
    )
    .about(&quota.bucket)
    .cause(format!(
        "it uses {} of {}",
        show(quota.used),
        show(quota.limit)
    ))
    .effect(effect)
    .command(format!(
        "ozone sh bucket setquota --{option}-quota {doubled} {}",
        quota.bucket
    ))
    .action(
        "Double the quota",
        Action::SetQuota {
            path: quota.bucket.clone(),
            space: (!quota.of_names).then_some(doubled),
            names: quota.of_names.then_some(doubled),
        },
    )
}
