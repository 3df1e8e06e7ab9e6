//! The data would survive the loss of a host, but the OM or SCM would not, as after a recovery.

use crate::cluster::{Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let hosts = seen.datanodes_by_machine().len();
    let finding = |service: Service| {
        let members = seen.leader(service)?.report.as_ref().ok()?.members.len();
        (hosts >= 3 && members < 3).then(|| {
            Finding::new(Warning, format!("the {service} service has only {members} of 3 members"))
                .about(service)
                .cause(format!("datanodes run on {hosts} hosts, but no further {service} was added after the installation or a recovery"))
                .effect("the loss of one host can stop the cluster")
                .command(format!("ozone host token manager   # without `ozone init`: ozone {} --bootstrap", service.word()))
        })
    };
    [Service::Om, Service::Scm]
        .into_iter()
        .filter_map(finding)
        .collect()
}
