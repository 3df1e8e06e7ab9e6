//! The hosts of the cluster, and their configuration.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use ozone_config::Config;

use crate::kernel;
use crate::plan::{Fault, Feature, Plan};

/// An index into [`NAMES`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Host(u8);

const NAMES: [&str; 24] = [
    "scm1", "scm2", "scm3", "om1", "om2", "om3", "dn1", "dn2", "dn3", "dn4", "dn5", "dn6", "dn7",
    "gateway", "admin", "client0", "client1", "client2", "client3", "writer", "s3client", "mount0",
    "mount1", "mount2",
];
pub(crate) const SCMS: [Host; 3] = hosts_from(0);
pub(crate) const OMS: [Host; 3] = hosts_from(3);
/// A run uses the first few.
pub(crate) const DATANODES: [Host; 7] = hosts_from(6);
pub(crate) const GATEWAY: Host = Host(13);
pub(crate) const ADMIN: Host = Host(14);
pub(crate) const CLIENTS: [Host; 4] = hosts_from(15);
pub(crate) const WRITER: Host = Host(19);
pub(crate) const S3_CLIENT: Host = Host(20);
pub(crate) const MOUNTS: [Host; 3] = hosts_from(21);

/// The directory of a run.
pub(crate) const ROOT_DIR: &str = "/proc/self/cwd";
/// The place of all backups. It is on no host, so no fault reaches it.
pub(crate) const BACKUP_DIR: &str = "/proc/self/cwd/backups";

/// The settings of [`Feature::EagerJobs`].
const EAGER_JOBS: [(&str, &str); 5] = [
    ("ozone.om.compaction.delay", "500ms"),
    ("ozone.om.conversion.delay", "2s"),
    ("ozone.om.freed.block.grace", "2s"),
    ("ozone.om.snapshot.defrag.interval", "3s"),
    ("ozone.block.deleting.service.interval", "1s"),
];
/// The settings of [`Feature::SmallContainers`].
const SMALL_CONTAINERS: [(&str, &str); 3] = [
    ("ozone.scm.chunk.size", "64KB"),
    ("ozone.scm.block.size", "1MB"),
    ("ozone.scm.container.size", "2MB"),
];

const SCM_PORTS: [(&str, u16); 5] = [
    ("ozone.scm.client.address", 9860),
    ("ozone.scm.datanode.address", 9861),
    ("ozone.scm.block.client.address", 9863),
    ("ozone.scm.http-address", 9876),
    ("ozone.scm.security.service.address", 9961),
];
const OM_PORTS: [(&str, u16); 2] = [("ozone.om.address", 9862), ("ozone.om.http-address", 9874)];

const fn hosts_from<const N: usize>(first: u8) -> [Host; N] {
    let (mut hosts, mut at) = ([Host(first); N], 0);
    while at < N {
        hosts[at].0 += at as u8;
        at += 1;
    }
    hosts
}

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

pub(crate) fn om_address(om: Host) -> String {
    format!("{}:{}", om.ip(), OM_PORTS[0].1)
}

pub(crate) fn gateway_address() -> String {
    format!("{}:9878", GATEWAY.ip())
}

/// Returns the configuration that all hosts share. The seed chooses some values.
pub(crate) fn site(plan: &Plan) -> Config {
    let gateway = gateway_address();
    // With a short log, a member that was away needs a checkpoint.
    let purge_gap = kernel::pick(&["30", "100", "50000"]);
    let checksum_interval = kernel::pick(&["3s", "1h"]);
    let segment_size = kernel::pick(&["8KB", "128KB"]);
    let mut values = vec![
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
        ("hdds.heartbeat.interval", "500ms"),
        ("fs.trash.interval", "10080"),
        ("fs.undelete.default.retention", "0"),
        ("ozone.backup.dir", BACKUP_DIR),
        ("ozone.s3g.http-address", &gateway),
        ("ozone.scm.heartbeat.thread.interval", "500ms"),
        ("hdds.scm.replication.thread.interval", "2s"),
        ("hdds.scm.replication.event.timeout", "10s"),
        // Each pipeline costs threads and heartbeats.
        (
            "ozone.scm.datanode.pipeline.limit",
            kernel::pick(&["1", "1", "2"]),
        ),
        ("ozone.scm.pipeline.creation.auto.factor.one", "false"),
    ];
    // An outage can make a datanode stale, and two in a row can make it dead. On a narrow link, a heartbeat waits a third
    // of a second for each busy connection of its host. These intervals would turn that into an outage.
    if plan.has_outages() || !plan.injects(Fault::LastingNarrowLinks) {
        values.push(("ozone.scm.stale.node.interval", "2s"));
        values.push(("ozone.scm.dead.node.interval", "4s"));
    }
    if plan.has(Feature::EagerJobs) {
        values.extend(EAGER_JOBS);
    }
    if plan.has(Feature::SmallContainers) {
        values.extend(SMALL_CONTAINERS);
    }
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let mut pairs: Vec<_> = values.into_iter().map(owned).collect();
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
