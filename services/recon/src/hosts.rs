//! The hosts of a cluster, and the obstacles to their stop (docs/operations/hosts.md).

use std::collections::BTreeMap;

use ozone_config::HostPort;
use ozone_proto::scm::{HostInfo, HostedService, ServiceState, Survey};

use crate::cluster::{Failure, Member, Observation, Service};

/// The services in the order of their start.
const SERVICES: [&str; 5] = ["scm", DATANODE, "om", "s3g", "recon"];
/// The name of a datanode among the services of a host.
pub const DATANODE: &str = "datanode";
/// Containers and datanodes that an obstacle names at most.
const LISTED: usize = 10;

/// Returns the host in `host:port`.
pub fn host_of(address: &str) -> String {
    address
        .parse::<HostPort>()
        .map_or_else(|_| address.to_owned(), |it| it.host)
}

/// Returns SCM's record, completed by the observed OMs, SCMs and datanodes. Several of a kind on one host count as one
/// service, which has the worst of their states.
pub fn list(seen: &Observation) -> Vec<HostInfo> {
    let recorded = seen.scm().into_iter().flat_map(|it| &it.hosts);
    let mut hosts: BTreeMap<_, _> = recorded
        .map(|it| (it.address.clone(), it.clone()))
        .collect();
    let mut observed = BTreeMap::<(String, &str), Vec<ServiceState>>::new();
    for member in seen.members() {
        let state = match &member.report {
            Ok(_) if member.follows() => ServiceState::Up,
            Ok(_) => ServiceState::Starting,
            Err(Failure::Down(_) | Failure::Silent) => ServiceState::Down,
            Err(_) => ServiceState::Unknown,
        };
        let address = host_of(&member.address);
        hosts.entry(address.clone()).or_default();
        observed
            .entry((address, member.service.word()))
            .or_default()
            .push(state);
    }
    for node in seen.datanodes() {
        let Some(details) = &node.0.datanode else {
            continue;
        };
        let is_by_ip =
            hosts.contains_key(&details.ip_address) && !hosts.contains_key(&details.host_name);
        let address = if is_by_ip {
            &details.ip_address
        } else {
            &details.host_name
        };
        let state = match (node.is_silent(), node.may_be_off()) {
            (false, _) => ServiceState::Up,
            (true, false) => ServiceState::Down,
            (true, true) => ServiceState::Unknown,
        };
        hosts
            .entry(address.clone())
            .or_default()
            .datanodes
            .push(node.uuid().to_owned());
        observed
            .entry((address.clone(), DATANODE))
            .or_default()
            .push(state);
    }
    for (address, host) in &mut hosts {
        host.address.clone_from(address);
        let recorded = std::mem::take(&mut host.services);
        for name in SERVICES {
            let known = recorded.iter().find(|it| it.name == name).cloned();
            if let Some(states) = observed.get(&(address.clone(), name)) {
                let mut worst_first =
                    [ServiceState::Down, ServiceState::Starting, ServiceState::Up].into_iter();
                host.services.push(HostedService {
                    name: name.to_owned(),
                    state: worst_first
                        .find(|it| states.contains(it))
                        .unwrap_or_default()
                        .into(),
                    ..known.unwrap_or_default()
                });
            } else if !matches!(name, "om" | "scm" | DATANODE) {
                // A server on record that is not observed has left the cluster.
                host.services.extend(known);
            }
        }
    }
    let all = hosts.into_values();
    all.filter(|it| it.removing || !it.services.is_empty())
        .collect()
}

/// Returns the members of `service` that vote.
pub fn voters(seen: &Observation, service: Service) -> Vec<&Member> {
    let leader = seen.leader(service).and_then(|it| it.report.as_ref().ok());
    let listens = |name: &str| {
        leader.is_some_and(|report| {
            report
                .members
                .iter()
                .any(|it| it.name == name && it.role == "LISTENER")
        })
    };
    seen.members()
        .filter(|it| it.service == service && !listens(&it.name))
        .collect()
}

/// Returns the reason why `service` would lack a quorum without `host`. `for_good`: its members leave their group.
pub fn quorum_obstacle(
    seen: &Observation,
    service: Service,
    host: &str,
    for_good: bool,
) -> Option<String> {
    let mut staying = voters(seen, service);
    let before = staying.len();
    staying.retain(|it| host_of(&it.address) != host);
    let size = if for_good { staying.len() } else { before };
    let absent = staying.iter().filter(|it| !it.follows() || it.is_damaged());
    let absent: Vec<_> = absent.map(ToString::to_string).collect();
    let left = staying.len() - absent.len();
    if staying.len() == before || left > size / 2 {
        return None;
    }
    let remedy = if absent.is_empty() {
        "Add managers first".to_owned()
    } else {
        format!("First bring back {}", absent.join(" and "))
    };
    Some(format!(
        "The {service}s would have no quorum without {host}: {left} of {before} would serve. {remedy}."
    ))
}

/// Returns the reasons why the `stopping` datanodes of a survey must not stop, and a remedy. Empty if they may.
pub fn data_obstacles(survey: &Survey) -> Vec<String> {
    if survey.blocking_containers.is_none() && survey.blocking_pipelines.is_empty() {
        return Vec::new();
    }
    let containers = survey.blocking_containers.iter().map(|sample| {
        let ids: Vec<_> = sample
            .ids
            .iter()
            .take(LISTED)
            .map(|id| format!("#{id}"))
            .collect();
        format!(
            "Containers that would lack a majority of their copies, or a unit to spare: {} ({}).",
            sample.count,
            ids.join(", ")
        )
    });
    let pipelines = survey
        .blocking_pipelines
        .iter()
        .map(|id| format!("Pipeline {id} would have no quorum."));
    let unreachable = survey.unreachable.iter().take(LISTED);
    let unreachable =
        unreachable.map(|(id, cause)| format!("Datanode {id} does not count: {cause}."));
    let searching = survey.searching.iter().take(LISTED).map(|id| {
        format!(
            "Datanode {id} does not count: it has not finished its search for lost block files."
        )
    });
    let remedy = "Wait until `ozone doctor` finds no problem, stop fewer datanodes, or run `ozone admin datanode maintenance`.";
    containers
        .chain(pipelines)
        .chain(unreachable)
        .chain(searching)
        .chain([remedy.to_owned()])
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ozone_proto::monitor::ReplicaReport;
    use ozone_proto::scm::ScmReport;

    use super::*;

    /// The OMs are on the hosts h0, h1 and so on.
    fn with_oms(running: &[bool]) -> Observation {
        let mut seen = Observation::default();
        for (index, runs) in running.iter().enumerate() {
            let report = ReplicaReport {
                in_quorum: true,
                ..ReplicaReport::default()
            };
            Arc::make_mut(&mut seen.oms).members.push(Member {
                service: Service::Om,
                name: format!("om{index}"),
                address: format!("h{index}:9862"),
                leads: index == 0,
                report: runs.then_some(report).ok_or(Failure::Silent),
                clock_offset_ms: 0,
            });
        }
        seen
    }

    #[test]
    fn a_manager_may_go_only_if_a_quorum_stays() {
        let may_go = |running: &[bool], host: &str| {
            [false, true].map(|for_good| {
                quorum_obstacle(&with_oms(running), Service::Om, host, for_good).is_none()
            })
        };
        assert_eq!(may_go(&[true, true, true], "h0"), [true, true]);
        assert_eq!(may_go(&[true, true, false], "h1"), [false, false]);
        assert_eq!(may_go(&[true, true, false], "h2"), [true, true]);
        assert_eq!(may_go(&[true, true], "h1"), [false, true]);
        assert_eq!(may_go(&[true], "h0"), [false, false]);
        assert_eq!(may_go(&[true], "other"), [true, true]);
    }

    #[test]
    fn the_list_has_unrecorded_members_and_no_former_ones() {
        let mut seen = with_oms(&[true]);
        let services = ["om", "s3g"].map(|name| HostedService {
            name: name.to_owned(),
            ..HostedService::default()
        });
        Arc::make_mut(&mut seen.scms).leader = Some(ScmReport {
            hosts: vec![HostInfo {
                address: "h1".to_owned(),
                services: services.into(),
                ..HostInfo::default()
            }],
            ..ScmReport::default()
        });
        let mut found = Vec::new();
        for host in list(&seen) {
            found.extend(
                host.services
                    .iter()
                    .map(|it| format!("{} {}", host.address, it.name)),
            );
        }
        assert_eq!(found, ["h0 om", "h1 s3g"]);
    }
}
