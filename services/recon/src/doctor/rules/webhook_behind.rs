//! A webhook does not get the events of a bucket in time, or has missed some.

use ozone_proto::webhook::WebhookReport;

use super::{counted, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

/// Pacing. A receiver that restarts is only a notice.
const WARNING_LAG_MS: u64 = 60_000;
/// Pacing. A gap is reported for so long.
const GAP_AGE_MS: u64 = 24 * 3_600_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let webhooks = seen.om().into_iter().flat_map(|om| &om.webhooks);
    let findings = webhooks.filter_map(|it| Some(lag(it).or_else(|| gap(it))?.about(&it.name)));
    findings
        .map(|it| it.command("ozone webhook list"))
        .collect()
}

fn lag(webhook: &WebhookReport) -> Option<Finding> {
    let worst = webhook.deliveries.first()?;
    let severity = match worst.lag_ms {
        WARNING_LAG_MS.. => Warning,
        _ if worst.error.is_empty() => return None,
        _ => Notice,
    };
    let (name, bucket, lag) = (&webhook.name, &worst.bucket, time(worst.lag_ms));
    let cause = match worst.error.as_str() {
        "" => "the bucket changes faster than the receiver accepts events",
        error => error,
    };
    let finding = Finding::new(
        severity,
        format!("the events of {bucket} have waited for the webhook {name} for {lag}"),
    );
    Some(
        finding
            .cause(cause)
            .effect("events are lost once the journal of the bucket drops them"),
    )
}

fn gap(webhook: &WebhookReport) -> Option<Finding> {
    let age = time(webhook.last_gap_age_ms.filter(|it| *it < GAP_AGE_MS)?);
    let (name, gaps) = (&webhook.name, counted(webhook.gaps, "gap"));
    let finding = Finding::new(
        Notice,
        format!("the webhook {name} has had {gaps} in its events, the last {age} ago"),
    );
    Some(
        finding
            .cause("the journal of a bucket has dropped events before their delivery, or the OM was restored from a backup")
            .effect("the receiver must list the bucket to learn of those changes"),
    )
}
