//! Port allocation for an embedded cluster. Ports are recorded only after a successful start, and reused afterwards.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use ozone_common::rng::{OsRng, Rng};
use ozone_config::{Config, listener_hint};
use ozone_disk::{RealDisk, replace_file};

/// Ports by configuration key. A datanode's keys have the prefix `<index>/`.
pub(super) type Ports = BTreeMap<String, u16>;

const FILE: &str = "ports.properties";
const RECON: &str = "ozone.recon.http-address";
const SERVERS: &[(&str, u16)] = &[
    ("ozone.om.address", 9862),
    ("ozone.om.http-address", 9874),
    ("ozone.om.ratis.port", 9872),
    ("ozone.scm.client.address", 9860),
    ("ozone.scm.datanode.address", 9861),
    ("ozone.scm.block.client.address", 9863),
    ("ozone.scm.security.service.address", 9961),
    ("ozone.scm.kerberos.address", 9962),
    ("ozone.scm.ratis.port", 9894),
    ("ozone.scm.http-address", 9876),
    ("ozone.s3g.http-address", 9878),
    ("ozone.httpfs.http-address", 14_000),
    (RECON, 9888),
];
const DATANODE: &[&str] = &[
    "hdds.container.ipc.port",
    "hdds.container.ratis.server.port",
    "hdds.datanode.http-address",
];
/// The service ids of several OMs and of several SCMs. Their node ids are `om1`, `om2`, and so on.
pub(super) const SERVICES: [(&str, &str); 2] = [("om", "omservice"), ("scm", "scmservice")];
/// Distance between the default ports of two OMs, or of two SCMs.
const MEMBER_STEP: u16 = 1000;
/// First port of the first datanode. Each further datanode adds 10.
const DATANODE_BASE: u16 = 19_860;
/// Range for automatic ports. It lies below the ephemeral range, so that no outgoing connection takes the port of a
/// restarting server.
const AUTO_PORTS: std::ops::Range<u16> = 10_000..32_000;
/// Number of ports in a [`PortRange`].
const RANGE_SIZE: u16 = 64;
/// Maximum number of random ports to try.
const MAX_ATTEMPTS: usize = 10_000;

/// Reads the ports of the last successful start. Empty for a new cluster. Blocks.
pub(super) fn recorded(dir: &Path) -> Result<Ports> {
    let file = dir.join(FILE);
    let text = match std::fs::read_to_string(&file) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(Ports::new()),
        Err(e) => bail!("{}: {e}", file.display()),
    };
    text.lines()
        .filter(|line| !line.trim().is_empty())
        .map(|line| {
            let bad = || anyhow!("{}: {line:?} should be key=port", file.display());
            let (key, port) = line.split_once('=').ok_or_else(bad)?;
            Ok((key.to_owned(), port.trim().parse().map_err(|_| bad())?))
        })
        .collect()
}

/// Records the ports of a cluster that is up. Blocks.
pub(super) fn record(dir: &Path, ports: &Ports) -> Result<()> {
    let text: String = ports
        .iter()
        .map(|(key, port)| format!("{key}={port}\n"))
        .collect();
    let file = dir.join(FILE);
    replace_file(&RealDisk, &file, text.as_bytes()).with_context(|| file.display().to_string())
}

/// The numbers of servers in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) oms: u16,
    pub(crate) scms: u16,
    pub(crate) datanodes: u16,
}

/// Returns the numbers of servers that have recorded ports.
pub(super) fn counts(recorded: &Ports) -> Counts {
    let count = |number: usize| u16::try_from(number).unwrap_or(u16::MAX);
    let nodes = recorded
        .keys()
        .filter_map(|key| Some(key.split_once('/')?.0));
    let with_prefix = |prefix| {
        count(
            recorded
                .keys()
                .filter(|key| key.starts_with(prefix))
                .count(),
        )
    };
    Counts {
        oms: with_prefix("ozone.om.ratis.port"),
        scms: with_prefix("ozone.scm.ratis.port"),
        datanodes: count(nodes.collect::<BTreeSet<_>>().len()),
    }
}

/// Returns the recorded ports, completed with defaults.
pub(super) fn fixed(recorded: &Ports, counts: Counts) -> Ports {
    let mut ports = recorded.clone();
    for (key, port) in defaults(counts) {
        ports.entry(key).or_insert(port);
    }
    ports
}

/// Returns the ports that a smaller cluster needs.
pub(super) fn reduced(mut ports: Ports, counts: Counts) -> Ports {
    let needed: Ports = defaults(counts).collect();
    ports.retain(|key, _| needed.contains_key(key));
    ports
}

/// Returns each listener's key with its default port.
fn defaults(counts: Counts) -> impl Iterator<Item = (String, u16)> {
    let servers = SERVERS.iter().map(|(key, port)| ((*key).to_owned(), *port));
    let of_datanode = |node: u16| {
        let first = DATANODE_BASE + node * 10;
        let keys = DATANODE.iter().zip(first..);
        keys.map(move |(key, port)| (format!("{node}/{key}"), port))
    };
    // The first OM and the first SCM use the keys without a node id.
    let members = SERVICES
        .into_iter()
        .zip([counts.oms, counts.scms])
        .flat_map(|((kind, service), count)| {
            let keys = SERVERS
                .iter()
                .filter(move |(key, _)| key.split('.').nth(1) == Some(kind));
            keys.flat_map(move |(key, port)| {
                (1..count).map(move |at| {
                    (
                        format!("{key}.{service}.{kind}{}", at + 1),
                        port + at * MEMBER_STEP,
                    )
                })
            })
        });
    servers
        .chain(members)
        .chain((0..counts.datanodes).flat_map(of_datanode))
}

/// Picks free ports, preferring the recorded ones. They stay reserved until the returned range is dropped. Blocks.
pub(super) fn free(recorded: &Ports, counts: Counts) -> Result<(Ports, PortRange)> {
    let range = PortRange::reserve(recorded)?;
    // Held until all are chosen, so that none is picked twice.
    let mut held = Vec::new();
    let mut ports = recorded.clone();
    ports.retain(|_, port| {
        let listener = listen(*port).filter(|_| range.allows(*port));
        let kept = listener.is_some();
        held.extend(listener);
        kept
    });
    for (key, _) in defaults(counts) {
        if let Entry::Vacant(entry) = ports.entry(key) {
            entry.insert(range.pick(&mut held)?);
        }
    }
    Ok((ports, range))
}

/// Fails if a port is in use. Skips the shared listeners that `config` overrides, and Recon's, which is optional.
pub(super) fn check_free(ports: &Ports, config: &Config) -> Result<()> {
    for (key, port) in ports {
        let name = key.split_once('/').map_or(key.as_str(), |(_, name)| name);
        let ours = key.contains('/') || !(config.is_set(name) || name == RECON);
        let Err(error) = TcpListener::bind(("127.0.0.1", *port)) else {
            continue;
        };
        if ours && error.kind() == ErrorKind::AddrInUse {
            let hint = listener_hint(name, &error);
            bail!("cannot listen on 127.0.0.1:{port}: {error}: {hint}");
        }
    }
    Ok(())
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind(("127.0.0.1", port)).ok()
}

/// A range of ports reserved for one cluster. A listener on its first port acts as a lock, so that no cluster picks a
/// port that another has picked but not yet bound.
pub(super) struct PortRange {
    first: u16,
    /// Bound to `first`.
    _guard: TcpListener,
}

impl PortRange {
    /// Reserves the range of the recorded ports if it is free, or else another one.
    fn reserve(recorded: &Ports) -> Result<Self> {
        let ranges = (AUTO_PORTS.end - AUTO_PORTS.start) / RANGE_SIZE;
        let previous = recorded.values().find(|port| AUTO_PORTS.contains(port));
        let own = match previous {
            Some(port) => (port - AUTO_PORTS.start) / RANGE_SIZE,
            None => (std::process::id() % u32::from(ranges)) as u16,
        };
        let all = (own..ranges).chain(0..own);
        all.map(|range| AUTO_PORTS.start + range * RANGE_SIZE)
            .find_map(|first| {
                let guard = listen(first)?;
                Some(Self {
                    first,
                    _guard: guard,
                })
            })
            .with_context(|| {
                format!("cannot reserve {RANGE_SIZE} consecutive ports in {AUTO_PORTS:?}")
            })
    }

    /// Whether `port` lies outside the ranges that other clusters may reserve.
    fn allows(&self, port: u16) -> bool {
        let own = self.first..self.first + RANGE_SIZE;
        own.contains(&port) || !AUTO_PORTS.contains(&port)
    }

    fn pick(&self, held: &mut Vec<TcpListener>) -> Result<u16> {
        let random_port = || {
            AUTO_PORTS.start + (OsRng.u64() % u64::from(AUTO_PORTS.end - AUTO_PORTS.start)) as u16
        };
        let own = self.first + 1..self.first + RANGE_SIZE;
        // A cluster that outgrows its range falls back to random, unreserved ports.
        for port in own.chain(std::iter::repeat_with(random_port).take(MAX_ATTEMPTS)) {
            if let Some(listener) = listen(port) {
                held.push(listener);
                return Ok(port);
            }
        }
        bail!("no free port in {AUTO_PORTS:?}")
    }
}

/// Returns the port settings that all servers share.
pub(super) fn shared(ports: &Ports) -> Vec<(String, String)> {
    ports
        .iter()
        .filter(|(key, _)| !key.contains('/'))
        .map(|(key, port)| (key.clone(), value(key, *port)))
        .collect()
}

/// Returns the port settings of one datanode.
pub(super) fn of_datanode(ports: &Ports, node: u16) -> Vec<(String, String)> {
    let prefix = format!("{node}/");
    ports
        .iter()
        .filter_map(|(key, port)| {
            key.strip_prefix(&prefix)
                .map(|key| (key.to_owned(), value(key, *port)))
        })
        .collect()
}

fn value(key: &str, port: u16) -> String {
    if key.contains("address") {
        format!("127.0.0.1:{port}")
    } else {
        port.to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};

    use super::*;

    fn with(datanodes: u16) -> Counts {
        Counts {
            oms: 3,
            scms: 1,
            datanodes,
        }
    }

    /// Serializes the tests that pick ports, because all start from the same pid-derived range.
    static PORTS_LOCK: Mutex<()> = Mutex::new(());

    #[test]
    fn recorded_ports_are_kept_and_count_the_datanodes() {
        let _lock = PORTS_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let dir = tempfile::tempdir().unwrap();
        assert!(recorded(dir.path()).unwrap().is_empty());
        let (first, range) = free(&Ports::new(), with(2)).unwrap();
        record(dir.path(), &first).unwrap();
        let known = recorded(dir.path()).unwrap();
        assert_eq!((&known, counts(&known)), (&first, with(2)));
        assert_eq!(fixed(&known, with(2)), first);
        drop(range);
        assert_eq!(free(&known, with(2)).unwrap().0, first);
    }

    #[test]
    fn concurrent_clusters_get_disjoint_ports() {
        let _lock = PORTS_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let (first, _port_range) = free(&Ports::new(), with(3)).unwrap();
        let own = |ports: &Ports| ports.values().copied().collect::<BTreeSet<_>>();
        let (second, _other) = free(&Ports::new(), with(3)).unwrap();
        assert!(own(&first).is_disjoint(&own(&second)));
        // This also holds for a cluster that has recorded the same ports.
        let (third, _another) = free(&first, with(3)).unwrap();
        assert!(own(&first).is_disjoint(&own(&third)));
        assert!(own(&second).is_disjoint(&own(&third)));
    }

    #[test]
    fn port_in_use_is_rejected_unless_overridden() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let key = "ozone.om.address";
        let ports = Ports::from([(key.to_owned(), port)]);
        let refused = check_free(&ports, &Config::default())
            .unwrap_err()
            .to_string();
        for words in [key, &port.to_string(), "--auto-ports"] {
            assert!(refused.contains(words), "{refused}");
        }
        let other = Config::from_pairs([(key, "127.0.0.1:1")]).unwrap();
        check_free(&ports, &other).unwrap();
        drop(taken);
        check_free(&ports, &Config::default()).unwrap();
    }

    #[test]
    fn auto_ports_replaces_a_recorded_port_in_use() {
        let _lock = PORTS_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let known = Ports::from([("ozone.om.address".to_owned(), port)]);
        assert_eq!(fixed(&known, with(1))["ozone.om.address"], port);
        assert_ne!(free(&known, with(1)).unwrap().0["ozone.om.address"], port);
    }
}
