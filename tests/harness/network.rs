//! A private network: one namespace for each host, joined by a bridge in the namespace of the test.
//!
//! The namespaces have no names, so the kernel removes them with their last process, however the test ends.

use std::fs::{self, File};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};
use std::thread;

use nix::sched::{CloneFlags, setns, unshare};

use crate::{Daemon, Daemons};

/// The host of the test, its clients and the bridge.
pub const HUB: usize = 254;
/// No interface has this hardware address, so packets for it vanish without an error.
const NOWHERE: usize = 0;

/// The addresses of a network.
#[derive(Clone, Copy)]
pub enum Subnet {
    /// In 127.0.0.0/8, where servers may listen without TLS.
    Loopback,
    /// In 10.0.0.0/8.
    Private,
}

impl Subnet {
    /// Returns the address of a host, which is counted from 1.
    pub fn address(self, host: usize) -> Ipv4Addr {
        let first = match self {
            Self::Loopback => 127,
            Self::Private => 10,
        };
        Ipv4Addr::new(first, 9, 0, host.try_into().unwrap())
    }
}

fn hardware_address(host: usize) -> String {
    format!("02:00:00:00:00:{host:02x}")
}

pub(crate) fn current_namespace() -> File {
    File::open("/proc/thread-self/ns/net").unwrap()
}

/// Moves this thread to a new namespace, in which 127.0.0.0/8 is routed like any other network.
fn enter_new_namespace() -> File {
    unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace: run the tests as root");
    fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1").unwrap();
    ip("link set lo up\naddress del 127.0.0.1/8 dev lo\naddress add 127.0.0.1/32 dev lo\n");
    current_namespace()
}

/// Runs one `ip` command for each line.
pub(crate) fn ip(commands: &str) {
    let mut ip = Command::new("ip");
    ip.args(["-batch", "-"]).stdin(Stdio::piped());
    let mut ip = ip.spawn().expect("ip: run scripts/setup.sh test");
    let input = ip.stdin.as_mut().unwrap();
    input.write_all(commands.as_bytes()).unwrap();
    assert!(ip.wait().unwrap().success(), "ip: {commands}");
}

/// Sends the packets for `host` to the interface of `receiver`. Unanswered ARP would report a cut to the sender.
fn neighbour(subnet: Subnet, host: usize, receiver: usize) -> String {
    let (address, receiver) = (subnet.address(host), hardware_address(receiver));
    format!("neighbour replace {address} lladdr {receiver} dev eth0 nud permanent\n")
}

/// Configures the interface of `host`, one of `hosts`.
fn bring_up(subnet: Subnet, host: usize, hosts: usize) {
    let (address, hardware) = (subnet.address(host), hardware_address(host));
    let others = (1..=hosts).chain([HUB]).filter(|other| *other != host);
    let neighbours: String = others
        .map(|other| neighbour(subnet, other, other))
        .collect();
    ip(&format!(
        "link set eth0 address {hardware} up\naddress add {address}/24 dev eth0 scope global\n{neighbours}"
    ));
}

/// While it exists, the creating thread is on the network, and so are the threads and processes that it starts.
pub struct Network {
    _outside: Return,
    subnet: Subnet,
    hub: File,
    hosts: Vec<File>,
}

impl Network {
    /// Starts a new cluster: SCM and the OM on the hub, and each datanode on the host of its number. SCM takes no datanode
    /// for stale during a test.
    pub fn start_servers(&self, cluster: &mut Daemons) {
        // A server cannot see the user of a socket in another namespace, and would refuse it.
        cluster.set("ozone.security.allow.other.users", "true");
        cluster.set("ozone.scm.stale.node.interval", "5m");
        cluster.set("ozone.scm.dead.node.interval", "10m");
        let hub = self.subnet.address(HUB).to_string();
        for (key, value) in cluster.properties().clone() {
            if key.ends_with(".address") {
                cluster.set(&key, &value.replace("127.0.0.1", &hub));
            }
        }
        cluster.succeed(&["scm", "--init"]);
        cluster.start_one(Daemon::Scm);
        for n in cluster.datanode_numbers() {
            for key in ["hdds.datanode.client.address", "hdds.datanode.hostname"] {
                cluster.set_datanode_property(n, key, &self.subnet.address(n).to_string());
            }
            self.on(n, || cluster.start_one(Daemon::Datanode(n)));
        }
        cluster.succeed(&["om", "--init"]);
        cluster.start_one(Daemon::Om);
    }

    /// Creates the bridge and `hosts` hosts.
    pub fn new(subnet: Subnet, hosts: usize) -> Self {
        let outside = Return(current_namespace());
        let hub = enter_new_namespace();
        let hub_path = format!("/proc/{}/fd/{}", std::process::id(), hub.as_raw_fd());
        ip("link add eth0 type bridge\n");
        bring_up(subnet, HUB, hosts);
        let add = |host| {
            let create = || {
                let namespace = enter_new_namespace();
                ip(&format!(
                    "link add eth0 type veth peer name port{host} netns {hub_path}\n"
                ));
                bring_up(subnet, host, hosts);
                namespace
            };
            let namespace = thread::scope(|scope| scope.spawn(create).join().unwrap());
            ip(&format!("link set port{host} master eth0 up\n"));
            namespace
        };
        Self {
            _outside: outside,
            subnet,
            hosts: (1..=hosts).map(add).collect(),
            hub,
        }
    }

    /// Runs `action` on a host. The processes that it starts stay there.
    pub fn on<T>(&self, host: usize, action: impl FnOnce() -> T) -> T {
        let _back = Return(current_namespace());
        setns(&self.hosts[host - 1], CloneFlags::CLONE_NEWNET).unwrap();
        action()
    }

    /// Gives the new connections of a host the congestion control that every kernel allows, whatever the machine's default.
    pub fn use_reno(&self, host: usize) {
        let choose = || fs::write("/proc/sys/net/ipv4/tcp_congestion_control", "reno");
        self.on(host, choose).unwrap();
    }

    /// Connects a host to the bridge, or silently drops all its packets.
    pub fn set_plugged(&self, host: usize, plugged: bool) {
        assert!(host <= self.hosts.len());
        let master = if plugged { "master eth0" } else { "nomaster" };
        ip(&format!("link set port{host} {master}\n"));
    }

    /// Limits the link of a host to `mbit` Mbit/s in each direction, or removes its limit.
    pub fn set_rate(&self, host: usize, mbit: Option<u32>) {
        let _back = Return(current_namespace());
        let port = format!("port{host}");
        for (namespace, device) in [(&self.hosts[host - 1], "eth0"), (&self.hub, &port)] {
            setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
            let line = match mbit {
                Some(mbit) => format!(
                    "qdisc replace dev {device} root tbf rate {mbit}mbit burst 1m latency 50ms"
                ),
                None => format!("qdisc del dev {device} root"),
            };
            let status = Command::new("tc").args(line.split(' ')).status();
            assert!(
                status.expect("tc: run scripts/setup.sh test").success(),
                "tc {line}"
            );
        }
    }

    /// Returns the bytes that a host has received and sent, with headers and retransmissions.
    pub fn traffic(&self, host: usize) -> u64 {
        let table = self.on(host, || {
            fs::read_to_string("/proc/thread-self/net/dev").unwrap()
        });
        let row = table.split_once("eth0:").unwrap().1.split_whitespace();
        row.step_by(8)
            .take(2)
            .map(|it| it.parse::<u64>().unwrap())
            .sum()
    }

    /// Routes the link of a host through two devices of the bridge's namespace. The caller forwards between them.
    pub fn splice(&self, host: usize, [near, far]: [&str; 2]) {
        assert!(host <= self.hosts.len());
        ip(&format!(
            "link add splice{host} up type bridge\nlink set port{host} master splice{host}\n\
             link set {near} master splice{host} up\nlink set {far} master eth0 up\n"
        ));
    }

    /// Delivers or silently drops the packets between two hosts, or between a host and the [`HUB`].
    pub fn set_linked(&self, one: usize, other: usize, linked: bool) {
        // The packets of the hub still arrive, but get no answer.
        for (from, to) in [(one, other), (other, one)]
            .into_iter()
            .filter(|it| it.0 != HUB)
        {
            self.on(from, || {
                ip(&neighbour(
                    self.subnet,
                    to,
                    if linked { to } else { NOWHERE },
                ))
            });
        }
    }
}

/// Moves its thread back to a namespace when it is dropped.
pub(crate) struct Return(pub(crate) File);

impl Drop for Return {
    fn drop(&mut self) {
        setns(&self.0, CloneFlags::CLONE_NEWNET).unwrap();
    }
}
