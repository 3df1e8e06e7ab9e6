//! Round trips between servers are slow. A server with several slow links gets one finding, as their likely cause.

use std::collections::{BTreeMap, HashMap};

use ozone_proto::monitor::Timing;

use super::{DATANODE_WARNING_MS, LISTED_IDS, MEMBER_WARNING_MS, datanode_reports, slowness};
use crate::cluster::{Observation, Service};
use crate::doctor::{Finding, Severity};

const MAX_FINDINGS: usize = 10;

/// The slow links of one server, by peer, with their round trips in ms.
type Links = BTreeMap<String, (Severity, u64)>;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut servers = slow_links(seen);
    let worst = || {
        let server = servers
            .iter()
            .max_by_key(|(_, links)| links.len())?
            .0
            .clone();
        let links = servers.remove(&server)?;
        for others in servers.values_mut() {
            others.remove(&server);
        }
        finding(&server, &links)
    };
    std::iter::from_fn(worst).take(MAX_FINDINGS).collect()
}

/// Lists each link under both its ends.
fn slow_links(seen: &Observation) -> BTreeMap<String, Links> {
    let mut servers = BTreeMap::<String, Links>::new();
    let mut add = |from: String, times: &[Timing], peers: &HashMap<&str, String>, warning_ms| {
        for time in times {
            let ms = time.micros / 1000;
            if let Some((to, severity)) = peers.get(&*time.name).zip(slowness(ms, warning_ms)) {
                for (one, other) in [(&from, to), (to, &from)] {
                    let links = servers.entry(one.clone()).or_default();
                    links.insert(other.clone(), (severity, ms));
                }
            }
        }
    };
    for (member, report) in seen.replicas() {
        let peers = seen.members().filter(|it| it.service == member.service);
        let peers = peers.map(|it| (&*it.name, it.to_string())).collect();
        add(
            member.to_string(),
            &report.round_trips,
            &peers,
            MEMBER_WARNING_MS,
        );
    }
    let scm = seen.leader(Service::Scm).map(|scm| ("", scm.to_string()));
    let peers = datanode_reports(seen).map(|(node, _)| (node.uuid(), node.to_string()));
    let peers = peers.chain(scm).collect();
    for (node, report) in datanode_reports(seen) {
        add(
            node.to_string(),
            &report.round_trips,
            &peers,
            DATANODE_WARNING_MS,
        );
    }
    servers
}

fn finding(server: &str, links: &Links) -> Option<Finding> {
    let (severity, _) = links.values().max()?;
    let times = links.iter().take(LISTED_IDS);
    let times =
        Vec::from_iter(times.map(|(peer, (_, ms))| format!("{ms} ms to {peer}"))).join(", ");
    let problem = match links.len() {
        1 => format!("a link of {server} is slow"),
        count => format!("{count} links of {server} are slow"),
    };
    let cause = format!(
        "a round trip takes {times}: the servers are far apart, the network is congested, or a host is short of CPU"
    );
    let finding = Finding::new(*severity, problem)
        .about(server)
        .cause(cause)
        .effect("writes and failovers that use such a link take longer")
        .command(format!("ss -ti; uptime   # on the host of {server}"));
    Some(finding)
}
