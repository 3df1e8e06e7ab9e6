//! Several datanodes run on one host, as while a cluster from `ozone up` grows.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut counts = seen.datanodes_by_host();
    counts.retain(|_, count| *count > 1);
    let finding = |(host, count)| {
        Finding::new(Warning, format!("{count} datanodes share the host {host}"))
            .about(host)
            .cause("SCM counts their copies as independent, and may keep several or all copies of a file there")
            .effect(
                "the loss of this host can lose data or stop writes. Decommission all of them but one; \
                 a cluster from `ozone up` does so itself once it has three hosts",
            )
            .command("ozone admin datanode list")
    };
    counts.into_iter().map(finding).collect()
}
