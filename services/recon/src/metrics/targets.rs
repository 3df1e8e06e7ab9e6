//! The HTTP ports of the servers and gateways.

use std::collections::HashMap;

use ozone_config::{Config, ConfigError, HostPort, om_nodes, scm_nodes};
use ozone_proto::address::HTTP_PORT;
use ozone_proto::scm::HostedService;

use crate::cluster::{Observation, Service};
use crate::hosts::{self, DATANODE, host_of};

/// A process that serves the monitoring routes by plain HTTP.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) address: String,
    pub(crate) service: String,
    pub(crate) host: String,
}

/// Returns the OMs, SCMs, datanodes and S3 gateways that should run, also those that are down.
pub(crate) fn targets(config: &Config, seen: &Observation) -> Result<Vec<Target>, ConfigError> {
    let datanodes: HashMap<_, _> = seen
        .expected_datanodes()
        .filter_map(|node| Some((node.uuid(), node.0.datanode.as_ref()?.address(HTTP_PORT)?)))
        .collect();
    let mut targets = Vec::new();
    for host in hosts::list(seen) {
        let target = |service: &str, address| Target {
            address,
            service: service.to_owned(),
            host: host.address.clone(),
        };
        let own = host
            .datanodes
            .iter()
            .filter_map(|id| datanodes.get(id.as_str()));
        targets.extend(own.map(|address| target(DATANODE, address.clone())));
        for service in &host.services {
            for port in ports(config, seen, &host.address, service)? {
                let host = host.address.clone();
                targets.push(target(&service.name, HostPort { host, port }.to_string()));
            }
        }
    }
    // A datanode may have the address of its dead predecessor.
    targets.sort();
    targets.dedup_by(|a, b| a.address == b.address);
    Ok(targets)
}

/// Returns the port that an OM, SCM or gateway has reported, or else those in the configuration of this host.
fn ports(
    config: &Config,
    seen: &Observation,
    host: &str,
    service: &HostedService,
) -> Result<Vec<u16>, ConfigError> {
    let reported = service.report.as_ref().map_or(0, |it| it.metrics_port);
    let (kind, nodes, key) = match (service.name.as_str(), u16::try_from(reported)) {
        ("om" | "scm" | "s3g", Ok(port @ 1..)) => return Ok(vec![port]),
        ("s3g", _) => {
            return Ok(vec![
                config.get_address("ozone.s3g.webadmin.http-address")?.port,
            ]);
        }
        ("om", _) => (Service::Om, om_nodes(config)?, "ozone.om.http-address"),
        ("scm", _) => (Service::Scm, scm_nodes(config)?, "ozone.scm.http-address"),
        _ => return Ok(Vec::new()),
    };
    seen.members()
        .filter(|it| it.service == kind && host_of(&it.address) == host)
        .map(|member| {
            let node = nodes
                .iter()
                .find(|it| it.address.to_string() == member.address);
            let key = node.map_or_else(|| key.to_owned(), |it| it.key(config, key));
            Ok(config.get_address(&key)?.port)
        })
        .collect()
}
