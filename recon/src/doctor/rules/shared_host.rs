//! Several datanodes run on one host, as while a cluster from `ozone up` grows.

use std::collections::BTreeMap;

use crate::cluster::{Observation, is_local};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut counts = BTreeMap::<&str, u64>::new();
    // A silent datanode may be the predecessor of the one that runs there now.
    let running = seen.expected_datanodes().filter(|node| !node.is_silent());
    for details in running.filter_map(|node| node.0.datanode.as_ref()) {
        *counts.entry(&details.host_name).or_default() += 1;
    }
    // A cluster on loopback has one host by intent.
    counts.retain(|host, count| *count > 1 && !is_local(host));
    let finding = |(host, count)| {
        Finding::new(Warning, format!("{count} datanodes share the host {host}"))
            .cause("SCM counts their copies as independent, and may keep several or all copies of a file there")
            .effect(
                "the loss of this host can lose data or stop writes. Decommission all of them but one; \
                 a cluster from `ozone up` does so itself once it has three hosts",
            )
            .command("ozone admin datanode list")
    };
    counts.into_iter().map(finding).collect()
}
