//! An OM accepts user names without proof from some networks.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    seen.replicas()
        .filter(|(_, report)| !report.simple_networks.is_empty())
        .map(|(member, report)| {
            Finding::new(Warning, format!("{member} accepts Hadoop clients without authentication"))
                .about(member)
                .cause(format!("the setting ozone.security.simple.networks lists {}", report.simple_networks))
                .effect("any process in those networks can act as any user, including an administrator, and its traffic is not encrypted. Use Kerberos, or list only trusted hosts")
                .command(format!("ozone getconf confKey ozone.security.simple.networks   # on the host of {member}"))
        })
        .collect()
}
