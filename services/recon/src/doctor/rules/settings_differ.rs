//! Services run with other settings than the cluster has, or than their peers.

use std::collections::BTreeSet;

use ozone_config::cluster::is_critical;

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};
use crate::settings::{Difference, Reason, differences};

const MAX_NAMES: usize = 8;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let all = seen.scms.leader.iter().flat_map(differences);
    let (pending, mut overrides): (Vec<_>, Vec<_>) =
        all.partition(|it| it.reason == Reason::Restart);
    // Other keys, such as the size of a cache, may suit one host.
    overrides.retain(|it| {
        is_critical(&it.key) && it.running != it.cluster && (it.disagrees || it.cluster.is_some())
    });
    let mut findings = Vec::new();
    if !overrides.is_empty() {
        findings.push(
            Finding::new(Warning, format!("hosts have their own values of {}", subject(&overrides)))
                .cause("the ozone-site.xml of a host overrides the settings of the cluster")
                .effect(
                    "permissions, keys or backups depend on which host serves a request. Store the value with `ozone config set`, \
                     remove it from those files, and restart",
                )
                .command("ozone config diff"),
        );
    }
    if !pending.is_empty() {
        let is_split = pending
            .iter()
            .any(|it| it.disagrees && is_critical(&it.key));
        let severity = if is_split { Warning } else { Notice };
        findings.push(
            Finding::new(
                severity,
                format!("a restart is pending for {}", subject(&pending)),
            )
            .cause("a service reads these settings only when it starts")
            .effect("the services in `ozone config diff` still use the old values")
            .command("ozone host restart --all"),
        );
    }
    findings
}

/// Returns `KEYS on HOSTS`.
fn subject(found: &[Difference]) -> String {
    let list = |names: BTreeSet<&str>| {
        let rest = (names.len() > MAX_NAMES).then_some("and others");
        Vec::from_iter(names.into_iter().take(MAX_NAMES).chain(rest)).join(", ")
    };
    let keys = list(found.iter().map(|it| it.key.as_str()).collect());
    format!(
        "{keys} on {}",
        list(found.iter().map(|it| it.host.as_str()).collect())
    )
}
