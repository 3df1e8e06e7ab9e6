//! The hosts of the cluster, and their configuration.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use ozone_common::config::Config;

use crate::kernel;

/// An index into [`NAMES`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Host(u8);

const NAMES: [&str; 12] = [
    "scm1", "scm2", "scm3", "om1", "om2", "om3", "datanode", "admin", "client0", "client1",
    "client2", "client3",
];
pub(crate) const SCMS: [Host; 3] = [Host(0), Host(1), Host(2)];
pub(crate) const OMS: [Host; 3] = [Host(3), Host(4), Host(5)];
pub(crate) const DATANODE: Host = Host(6);
pub(crate) const ADMIN: Host = Host(7);
pub(crate) const CLIENTS: [Host; 4] = [Host(8), Host(9), Host(10), Host(11)];

const SCM_PORTS: [(&str, u16); 5] = [
    ("ozone.scm.client.address", 9860),
    ("ozone.scm.datanode.address", 9861),
    ("ozone.scm.block.client.address", 9863),
    ("ozone.scm.http-address", 9876),
    ("ozone.scm.security.service.address", 9961),
];
const OM_PORTS: [(&str, u16); 2] = [("ozone.om.address", 9862), ("ozone.om.http-address", 9874)];

impl Host {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..NAMES.len() as u8).map(Self)
    }

    pub(crate) fn at(ip: IpAddr) -> Self {
        let found = Self::all().find(|host| host.ip() == ip);
        found.unwrap_or_else(|| panic!("no host has the address {ip}"))
    }

    pub(crate) fn name(self) -> &'static str {
        NAMES[usize::from(self.0)]
    }

    /// A loopback address, because servers without TLS accept no other.
    pub(crate) fn ip(self) -> IpAddr {
        Ipv4Addr::new(127, 0, 1, self.0 + 1).into()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Returns the configuration that all hosts share. The seed chooses some values.
pub(crate) fn site() -> Config {
    let datanode = DATANODE.ip().to_string();
    let datanode_http = format!("{datanode}:9882");
    // With a short log, a member that was away needs a checkpoint.
    let purge_gap = kernel::pick(&["30", "100", "50000"]);
    let checksum_interval = kernel::pick(&["3s", "1h"]);
    let segment_size = kernel::pick(&["8KB", "128KB"]);
    let fixed = [
        ("ozone.scm.ha.ratis.segment.size", segment_size),
        ("ozone.om.ratis.segment.size", segment_size),
        ("ozone.scm.service.ids", "scms"),
        ("ozone.scm.nodes.scms", "scm1,scm2,scm3"),
        ("ozone.scm.checksum.interval", checksum_interval),
        ("ozone.om.service.ids", "oms"),
        ("ozone.om.nodes.oms", "om1,om2,om3"),
        ("ozone.om.checksum.interval", checksum_interval),
        ("ozone.om.ratis.log.purge.gap", purge_gap),
        ("ozone.scm.ha.ratis.log.purge.gap", purge_gap),
        ("ozone.om.db.cache.size", "64MB"),
        ("ozone.server.default.replication", "1"),
        ("hdds.heartbeat.interval", "500ms"),
        // Backups write to the real disk.
        ("ozone.backup.enabled", "false"),
        ("hdds.datanode.hostname", &datanode),
        ("hdds.datanode.client.address", &datanode),
        ("hdds.datanode.http-address", &datanode_http),
    ];
    let mut pairs = Vec::from(fixed.map(|(key, value)| (key.to_owned(), value.to_owned())));
    for (service, hosts, ports) in [("scms", SCMS, &SCM_PORTS[..]), ("oms", OMS, &OM_PORTS)] {
        for (host, (key, port)) in hosts.iter().flat_map(|h| ports.iter().map(move |p| (h, p))) {
            let address = format!("{}:{port}", host.ip());
            pairs.push((format!("{key}.{service}.{host}"), address));
        }
    }
    for scm in SCMS {
        let key = format!("ozone.scm.address.scms.{scm}");
        pairs.push((key, scm.ip().to_string()));
    }
    Config::from_pairs(pairs).expect("a valid configuration")
}
