//! Replicated OMs and SCMs and three datanodes, each a process on a host of its own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, fs};

use ozone_tests::clock::{self, Clock};
use ozone_tests::cluster::cluster_dir;
use ozone_tests::content::number;
use ozone_tests::network::Network;
use ozone_tests::panics::assert_no_panic_in;
use ozone_tests::wait::wait_for;
use ozone_tests::{http, metrics, site};
use serde_json::Value;
use tempfile::TempDir;

use super::network::{SUBNET, address};
use crate::long::TIMEOUT;
use crate::long::process::{Mount, Process, save_logs};
use crate::long::remote::{Remote, ozone};

/// Every server has its HTTP port on the loopback interface of its host, so that no partition hides it.
const HTTP_PORT: u16 = 9800;
const GATEWAY: &str = "127.0.0.1:9878";
const SERVICE: &str = "ha";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Scm,
    Om,
    Datanode,
}

impl Role {
    fn name(self) -> &'static str {
        ["scm", "om", "datanode"][self as usize]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Server {
    pub(super) role: Role,
    pub(super) host: usize,
}

impl fmt::Display for Server {
    /// The node id.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.role.name(), self.host)
    }
}

/// One start of a server.
pub(super) struct Running {
    pub(super) process: Process,
    pub(super) clock: Clock,
}

pub(super) struct Cluster {
    pub(super) running: BTreeMap<Server, Running>,
    gateway: Option<Process>,
    servers: Vec<Server>,
    mounts_started: usize,
    temp: TempDir,
    pub(super) network: Network,
}

impl Cluster {
    /// Starts `OMS` OMs, `SCMS` SCMs and the datanodes, and creates `buckets` in the S3 volume.
    pub(super) fn start(buckets: &[&str]) -> Self {
        let sizes = [
            (Role::Om, number("OMS", 3)),
            (Role::Scm, number("SCMS", 3)),
            (Role::Datanode, 3),
        ];
        let roles = sizes.into_iter().flat_map(|(role, size)| vec![role; size]);
        let servers: Vec<_> = roles
            .zip(1..)
            .map(|(role, host)| Server { role, host })
            .collect();
        let mut cluster = Self {
            network: Network::new(SUBNET, servers.len() + 1),
            running: BTreeMap::new(),
            gateway: None,
            servers,
            mounts_started: 0,
            temp: cluster_dir("ozone-failover-"),
        };
        fs::create_dir(cluster.dir().join("logs")).unwrap();
        let mut settings = cluster.site();
        // A server cannot see the user of a socket in another namespace, and would refuse it.
        settings.insert("ozone.security.allow.other.users".into(), "true".into());
        site::write(&cluster.site_file(), &settings);
        clock::build_library(cluster.dir());
        cluster.start_servers();
        for bucket in buckets {
            cluster.succeed(&["fs", "-mkdir", "-p", &format!("/s3v/{bucket}")]);
        }
        cluster
    }

    fn site(&self) -> BTreeMap<String, String> {
        let shared = [
            ("ozone.server.default.replication", "THREE"),
            ("hdds.scm.safemode.min.datanode", "3"),
            ("ozone.s3g.http-address", GATEWAY),
        ];
        let shared = site::SHORT_INTERVALS.iter().chain(&shared);
        let mut site: BTreeMap<_, _> = shared
            .map(|&(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        for role in [Role::Om, Role::Scm] {
            let (name, members) = (role.name(), self.all(role));
            let ids: Vec<_> = members.iter().map(Server::to_string).collect();
            site.insert(format!("ozone.{name}.service.ids"), SERVICE.to_owned());
            site.insert(format!("ozone.{name}.nodes.{SERVICE}"), ids.join(","));
            for member in members {
                let key = |key| format!("ozone.{name}.{key}.{SERVICE}.{member}");
                site.insert(key("address"), address(member.host));
                site.insert(key("http-address"), format!("127.0.0.1:{HTTP_PORT}"));
            }
        }
        site
    }

    fn start_servers(&mut self) {
        for (at, scm) in self.all(Role::Scm).into_iter().enumerate() {
            self.format(scm, if at == 0 { "--init" } else { "--bootstrap" });
            self.spawn(scm);
            self.await_health(scm);
        }
        for datanode in self.all(Role::Datanode) {
            self.spawn(datanode);
        }
        for om in self.all(Role::Om) {
            self.format(om, "--init");
            self.spawn(om);
        }
        for server in self.servers.clone() {
            self.await_health(server);
        }
    }

    /// The command that runs a server. OMs and SCMs find their node ids by their addresses.
    fn server_command(&self, server: Server) -> Command {
        let home = self.dir().join(server.to_string()).display().to_string();
        let mut own = vec![format!("ozone.metadata.dirs={home}/metadata")];
        if server.role == Role::Datanode {
            own.extend([
                format!("hdds.datanode.dir={home}/data"),
                format!("hdds.datanode.client.address={}", address(server.host)),
                format!("hdds.datanode.http-address=127.0.0.1:{HTTP_PORT}"),
            ]);
        }
        let mut command = self.command(&[server.role.name()]);
        command.args(own.iter().flat_map(|pair| ["--set", pair]));
        command
    }

    fn format(&self, server: Server, option: &str) {
        let mut command = self.server_command(server);
        self.network
            .on(server.host, || succeed(command.arg(option)));
    }

    /// Starts a server and does not wait.
    pub(super) fn spawn(&mut self, server: Server) {
        let (mut command, name) = (self.server_command(server), server.to_string());
        let clock = Clock::preload(&mut command, self.dir(), &name);
        let process = self
            .network
            .on(server.host, || Process::start(command, self.dir(), &name));
        self.running.insert(server, Running { process, clock });
    }

    pub(super) fn start_gateway(&mut self) -> Remote {
        self.gateway = Some(Process::start(self.command(&["s3g"]), self.dir(), "s3g"));
        Remote::connect(GATEWAY.to_owned(), self.site_file())
    }

    /// The host without a server.
    pub(super) fn client_host(&self) -> usize {
        self.servers.len() + 1
    }

    /// Starts a mount with `options`, on the host of the test or on another.
    pub(super) fn mount(&mut self, options: &[&str], host: Option<usize>) -> Mount {
        let oms: Vec<_> = self
            .all(Role::Om)
            .iter()
            .map(|om| address(om.host))
            .collect();
        let mut command = self.command(&["mount"]);
        command
            .args(options.iter().flat_map(|option| ["-o", option]))
            .arg(oms.join(","));
        self.mounts_started += 1;
        let start = || Mount::start(command, self.dir(), self.mounts_started);
        match host {
            Some(host) => self.network.on(host, start),
            None => start(),
        }
    }

    pub(super) fn dir(&self) -> &Path {
        self.temp.path()
    }

    fn site_file(&self) -> PathBuf {
        self.dir().join("ozone-site.xml")
    }

    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = ozone(&self.site_file());
        command.args(arguments);
        command
    }

    /// Runs `ozone`, asserts success, and returns its output.
    pub(super) fn succeed(&self, arguments: &[&str]) -> String {
        succeed(&mut self.command(arguments))
    }

    pub(super) fn all(&self, role: Role) -> Vec<Server> {
        let servers = self.servers.iter().copied();
        servers.filter(|server| server.role == role).collect()
    }

    /// The other servers of the same role.
    pub(super) fn peers(&self, server: Server) -> Vec<Server> {
        let mut peers = self.all(server.role);
        peers.retain(|peer| *peer != server);
        peers
    }

    /// The status and the details of `/health`.
    fn health(&self, server: Server) -> Result<(u16, Value), String> {
        let response = self
            .network
            .on(server.host, || http::get(HTTP_PORT, "/health"));
        let (status, body) = response.map_err(|error| format!("{server}: {error}"))?;
        let mut body: Value = serde_json::from_str(&body).unwrap();
        Ok((status, body["details"].take()))
    }

    pub(super) fn await_health(&mut self, server: Server) {
        wait_for(TIMEOUT, || {
            self.assert_running();
            match self.health(server)? {
                (200, _) => Ok(()),
                (_, details) => Err(format!("{server} is not healthy: {details}")),
            }
        });
    }

    pub(super) fn leads(&self, server: Server) -> bool {
        let health = self.health(server);
        health.is_ok_and(|(_, details)| details["role"] == "LEADER" || details["leader"] == true)
    }

    /// Waits until exactly one of `servers` leads.
    pub(super) fn leader_among(&self, servers: &[Server]) -> Server {
        wait_for(TIMEOUT, || {
            let leaders: Vec<_> = servers
                .iter()
                .filter(|server| self.leads(**server))
                .collect();
            match leaders[..] {
                [leader] => Ok(*leader),
                _ => Err(format!("the leaders among {servers:?} are {leaders:?}")),
            }
        })
    }

    pub(super) fn leader(&self, role: Role) -> Server {
        self.leader_among(&self.all(role))
    }

    pub(super) fn transfer_to(&self, om: Server) {
        self.succeed(&["admin", "om", "transfer", "-n", &om.to_string()]);
        assert_eq!(self.leader(Role::Om), om);
    }

    /// The number of requests that an OM has answered, of the operations whose names begin with `op`.
    pub(super) fn requests(&self, om: Server, op: &str) -> u64 {
        let label = [format!("op=\"{op}")];
        let counts = self.network.on(om.host, || {
            metrics::values(HTTP_PORT, "om_requests_total", &label)
        });
        counts
            .iter()
            .map(|count| count.parse::<u64>().unwrap())
            .sum()
    }

    pub(super) fn await_delegation(&self, leader: Server, bucket: &Path) {
        self.network
            .on(leader.host, || metrics::await_delegation(HTTP_PORT, bucket));
    }

    /// Panics if a server or the gateway has ended by itself.
    pub(super) fn assert_running(&mut self) {
        let servers = self.running.values_mut().map(|server| &mut server.process);
        servers
            .chain(&mut self.gateway)
            .for_each(Process::assert_runs);
    }

    pub(super) fn log(&self, server: Server) -> String {
        fs::read_to_string(self.dir().join(format!("logs/{server}.log"))).unwrap()
    }

    pub(super) fn assert_equal_replicas(&self) {
        for service in ["om", "scm"] {
            ozone_tests::oms::equal_replicas(|| self.command(&["admin", service, "checksum"]));
        }
    }
}

fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.running.clear();
        self.gateway = None;
        if std::thread::panicking() {
            save_logs(self.dir());
        }
        assert_no_panic_in(&self.dir().join("logs"));
    }
}
