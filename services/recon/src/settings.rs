//! Compares the settings of the cluster with those that its services have started with.

use std::collections::{BTreeMap, BTreeSet};

use ozone_config::cluster::readers;
use ozone_proto::scm::{ScmReport, ServiceState, Setting};
use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::Observation;
use crate::hosts;

/// Why services do not use the cluster's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Reason {
    /// They have started before the change.
    Restart,
    /// Their host has set the key. An equal value counts too, because it hides the next change.
    Override,
}

/// One key on one host. An absent value is the default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Difference {
    pub key: String,
    pub host: String,
    pub services: Vec<String>,
    pub running: Option<String>,
    pub cluster: Option<String>,
    pub reason: Reason,
    /// Whether another service runs with another value.
    pub disagrees: bool,
}

/// Returns the differences by key and host, for the running services that read the key.
pub fn differences(report: &ScmReport) -> Vec<Difference> {
    let Some(settings) = &report.settings else {
        return Vec::new();
    };
    let wanted = Setting::map(&settings.values);
    let mut keys = BTreeSet::from_iter(wanted.keys().cloned());
    let mut services = Vec::new();
    for host in &report.hosts {
        for service in host
            .services
            .iter()
            .filter(|it| it.state() != ServiceState::Down)
        {
            if let Some(own) = service.report.as_ref().and_then(|it| it.settings.as_ref()) {
                let (copy, overrides) = (Setting::map(&own.cluster), Setting::map(&own.overrides));
                keys.extend(copy.keys().chain(overrides.keys()).cloned());
                services.push((
                    host.address.as_str(),
                    service.name.as_str(),
                    copy,
                    overrides,
                ));
            }
        }
    }
    let mut found = Vec::new();
    for key in &keys {
        let mut groups = BTreeMap::<(&str, Option<&String>, Reason), Vec<String>>::new();
        for (host, service, copy, overrides) in &services {
            if readers(key).contains(service) {
                let group = match overrides.get(key) {
                    None => (*host, copy.get(key), Reason::Restart),
                    own => (*host, own, Reason::Override),
                };
                groups.entry(group).or_default().push((*service).to_owned());
            }
        }
        let disagrees = BTreeSet::from_iter(groups.keys().map(|it| it.1)).len() > 1;
        for ((host, running, reason), services) in groups {
            if reason == Reason::Override || running != wanted.get(key) {
                found.push(Difference {
                    key: key.clone(),
                    host: host.to_owned(),
                    services,
                    running: running.cloned(),
                    cluster: wanted.get(key).cloned(),
                    reason,
                    disagrees,
                });
            }
        }
    }
    found
}

/// Returns the services that may run, but have not reported their settings, each as `SERVICE on HOST`.
///
/// SCM's record alone would lack the servers that have never reported, and name those that have left.
pub fn unreported(seen: &Observation) -> Vec<String> {
    let mut reported = BTreeSet::new();
    for host in seen.scm().into_iter().flat_map(|it| &it.hosts) {
        for service in &host.services {
            if service.state() != ServiceState::Down && service.report.is_some() {
                reported.insert((host.address.clone(), service.name.clone()));
            }
        }
    }
    let mut names = Vec::new();
    for host in hosts::list(seen) {
        for service in &host.services {
            let may_be_off =
                service.name == hosts::DATANODE && service.state() == ServiceState::Unknown;
            if !may_be_off && !reported.contains(&(host.address.clone(), service.name.clone())) {
                names.push(format!("{} on {}", service.name, host.address));
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ozone_proto::monitor::ReplicaReport;
    use ozone_proto::scm::{HostInfo, HostedService};

    use super::*;
    use crate::cluster::{Member, Service};

    #[test]
    fn an_unrecorded_server_lacks_a_report_and_a_former_one_does_not() {
        let mut seen = Observation::default();
        Arc::make_mut(&mut seen.oms).members.push(Member {
            service: Service::Om,
            name: String::new(),
            address: "a:9862".to_owned(),
            leads: true,
            report: Ok(ReplicaReport::default()),
            clock_offset_ms: 0,
        });
        let services = ["om", "s3g"].map(|name| HostedService {
            name: name.to_owned(),
            state: ServiceState::Down.into(),
            ..HostedService::default()
        });
        Arc::make_mut(&mut seen.scms).leader = Some(ScmReport {
            hosts: vec![HostInfo {
                address: "b".to_owned(),
                services: services.into(),
                ..HostInfo::default()
            }],
            ..ScmReport::default()
        });
        assert_eq!(unreported(&seen), ["om on a", "s3g on b"]);
    }
}
