//! A multi-process cluster, as in production. The servers share one `ozone-site.xml`, and can be killed and restarted
//! individually.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{assert_fuse, binary, cluster_dir, pause, send_signal};
use crate::erasure;
use crate::fsck::{FsckOutcome, responds};
use crate::http;
use crate::panics::assert_no_panic_in;
use crate::ports::free_ports;
use crate::refused::Refused;
use crate::refused::without_notices;
use crate::signal::{kill_child, server_of};
use crate::site::{self, DATANODE_PORTS, SITE_PORTS, datanode_properties, site_properties};
use crate::wait::wait_for;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes of each log to print on failure.
const LOG_TAIL: usize = 4 << 10;
/// A log filter that enables request logging.
const REQUEST_LOG_FILTER: &str = "info,ozone_scm=debug,ozone_om=debug,ozone_datanode=debug";

/// One process of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    /// `ozone mount`.
    Mount,
    /// `ozone om`.
    Om,
    /// `ozone om` as a member of a service ([`Daemons::configure_oms`]), counted from 1.
    OmNode(usize),
    /// `ozone datanode`, counted from 1.
    Datanode(usize),
    /// `ozone scm`.
    Scm,
    /// `ozone recon`, which only [`Daemons::start_one`] starts.
    Recon,
    /// A further `ozone recon`, to which [`Daemons::spawn_with`] gives its own address and directory.
    SecondRecon,
}

impl fmt::Display for Daemon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mount => f.write_str("mount"),
            Self::Om => f.write_str("om"),
            Self::OmNode(n) => write!(f, "om{n}"),
            Self::Datanode(n) => write!(f, "datanode-{n}"),
            Self::Scm => f.write_str("scm"),
            Self::Recon => f.write_str("recon"),
            Self::SecondRecon => f.write_str("recon2"),
        }
    }
}

/// Options for a multi-process cluster.
#[derive(Debug, Clone)]
pub struct DaemonOptions {
    /// Number of datanodes.
    pub datanodes: usize,
    /// `ONE`, `THREE` or a scheme.
    pub replication: &'static str,
    /// Additional site properties, which override the harness's defaults. `{dir}` expands to the cluster's directory.
    pub properties: Vec<(&'static str, &'static str)>,
    /// Whether servers log each request, as JSON lines.
    pub log_requests: bool,
    /// The parent of the datanodes' directories. `None` uses the cluster's directory.
    pub datanodes_in: Option<PathBuf>,
    /// Another release to run until [`Daemons::set_binary`].
    pub old_binary: Option<PathBuf>,
}

impl Default for DaemonOptions {
    fn default() -> Self {
        Self {
            datanodes: 3,
            replication: "THREE",
            properties: Vec::new(),
            log_requests: false,
            datanodes_in: None,
            old_binary: None,
        }
    }
}

impl DaemonOptions {
    /// One datanode, with replication `ONE`.
    pub fn single_replica() -> Self {
        Self {
            datanodes: 1,
            replication: "ONE",
            ..Self::default()
        }
    }
}

/// The processes of a cluster. On drop it must pass fsck if all servers run, and is killed and unmounted.
pub struct Daemons {
    /// Further variables of all processes.
    pub environment: Vec<(&'static str, PathBuf)>,
    options: DaemonOptions,
    temp: TempDir,
    site: BTreeMap<String, String>,
    /// Per-datanode ports and directories, because the datanodes share a host.
    datanodes: Vec<Vec<(String, String)>>,
    running: BTreeMap<Daemon, Child>,
    /// The servers that have been started and not retired.
    servers: BTreeSet<Daemon>,
}

impl Daemons {
    /// Writes the site file, without formatting or starting any server.
    pub fn new(mut options: DaemonOptions) -> Self {
        if erasure::is_default() && options.replication == "THREE" {
            options.properties.insert(0, erasure::SHORT_DELAY);
            options.replication = erasure::SCHEME;
            // A test that starts without datanodes adds its own.
            if options.datanodes > 0 {
                options.datanodes = options.datanodes.max(erasure::DATANODES.into());
            }
        }
        let temp = cluster_dir("ozone-daemons-");
        let site = site_properties(temp.path(), &options, &free_ports(SITE_PORTS.len()));
        fs::create_dir(temp.path().join("mnt")).expect("a mount point");
        fs::create_dir(temp.path().join("logs")).expect("a directory for logs");
        let mut cluster = Self {
            environment: Vec::new(),
            options,
            temp,
            site,
            datanodes: Vec::new(),
            running: BTreeMap::new(),
            servers: BTreeSet::new(),
        };
        for _ in 0..cluster.options.datanodes {
            cluster.add_datanode();
        }
        cluster.write_site();
        cluster
    }

    /// Configures a further datanode, and returns its number.
    pub fn add_datanode(&mut self) -> usize {
        let parent = self
            .options
            .datanodes_in
            .as_deref()
            .unwrap_or(self.temp.path());
        let n = self.datanodes.len() + 1;
        self.datanodes.push(datanode_properties(
            parent,
            n,
            &free_ports(DATANODE_PORTS.len()),
        ));
        n
    }

    /// Kills a datanode for good. The final fsck must pass without it.
    pub fn retire_datanode(&mut self, n: usize) {
        self.kill9(Daemon::Datanode(n));
        self.servers.remove(&Daemon::Datanode(n));
    }

    /// Runs fsck, unless the test has ended a datanode, SCM or the majority of the OMs.
    pub(crate) fn final_fsck(&self) -> FsckOutcome {
        let runs = |daemon| {
            self.running
                .get(daemon)
                .is_some_and(|child| responds(child.id()))
        };
        let (oms, others): (Vec<_>, Vec<_>) = self
            .servers
            .iter()
            .partition(|daemon| matches!(daemon, Daemon::Om | Daemon::OmNode(_)));
        let has_quorum = 2 * oms.iter().copied().filter(|om| runs(*om)).count() > oms.len();
        if has_quorum && others.into_iter().all(runs) && self.options.old_binary.is_none() {
            FsckOutcome::by(self.command_as_root())
        } else {
            eprintln!("no final fsck: a server that it needs does not run");
            FsckOutcome::default()
        }
    }

    /// Checks one path, for a test that damages others.
    pub fn assert_fsck_passes(&self, path: &str) {
        let fsck = self
            .command_as_root()
            .args(["admin", "fsck", "--deep", "--settle", "60s", path])
            .output()
            .expect("the binary starts");
        assert!(fsck.status.success(), "{fsck:?}");
    }

    /// Returns an `ozone` command, with a new certificate if the site needs one and names none.
    fn command_as_root(&self) -> Command {
        const CERTIFICATE: &str = "ozone.security.client.certificate.file";
        let is_secure = self
            .site
            .get("ozone.security.enabled")
            .is_some_and(|it| it == "true");
        if !is_secure || self.site.contains_key(CERTIFICATE) {
            return self.command(&[]);
        }
        let file = self.dir().join("fsck.pem").display().to_string();
        self.ozone(&["admin", "cert", "client", "root", &file]);
        self.command(&["--set", &format!("{CERTIFICATE}={file}")])
    }

    /// Formats, starts and mounts a cluster.
    pub fn start(options: DaemonOptions) -> Self {
        let mut cluster = Self::new(options);
        cluster.start_servers();
        cluster.start_one(Daemon::Mount);
        cluster
    }

    /// Formats and starts the servers, without a mount.
    pub fn start_servers(&mut self) {
        self.succeed(&["scm", "--init"]);
        self.start_one(Daemon::Scm);
        self.succeed(&["om", "--init"]);
        // Datanodes depend only on SCM, so the order does not matter.
        self.start_one(Daemon::Om);
        for n in 1..=self.options.datanodes {
            self.start_one(Daemon::Datanode(n));
        }
    }

    /// Formats and starts SCM with security on. Servers that start later can join, and commands run as root.
    pub fn start_secure_scm(&mut self) {
        self.succeed(&["scm", "--init"]);
        self.start_one(Daemon::Scm);
        let [join, root] =
            ["join.pem", "shell.pem"].map(|name| self.dir().join(name).display().to_string());
        // The servers of a test network reach SCM from another address than their own.
        let roles = "--as=om,datanode";
        self.succeed(&["admin", "cert", "join", roles, "--host=*", &join]);
        self.succeed(&["admin", "cert", "client", "root", &root]);
        self.set("ozone.security.join.certificate.file", &join);
        self.set("ozone.security.client.certificate.file", &root);
    }

    fn write_site(&self) {
        site::write(&self.site_file(), &self.site);
    }

    /// The path of the shared site file.
    pub fn site_file(&self) -> PathBuf {
        self.dir().join("ozone-site.xml")
    }

    /// The cluster's root directory.
    pub fn dir(&self) -> &Path {
        self.temp.path()
    }

    /// The mount point.
    pub fn mountpoint(&self) -> PathBuf {
        self.dir().join("mnt")
    }

    /// The data directory of a datanode.
    pub fn data_dir(&self, datanode: usize) -> PathBuf {
        self.dir().join(format!("datanode-{datanode}/data"))
    }

    /// All properties of the site file.
    pub fn properties(&self) -> &BTreeMap<String, String> {
        &self.site
    }

    /// The value of a property of the site file.
    pub fn property(&self, key: &str) -> &str {
        &self.site[key]
    }

    /// Sets a site property for processes that start later.
    pub fn set(&mut self, key: &str, value: &str) {
        self.site.insert(key.to_owned(), value.to_owned());
        self.write_site();
    }

    /// Restores the default of a site property, for processes that start later.
    pub fn unset(&mut self, key: &str) {
        self.site.remove(key);
        self.write_site();
    }

    /// The numbers of all configured datanodes.
    pub fn datanode_numbers(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.datanodes.len()
    }

    /// The value of a property of one datanode.
    pub fn datanode_property(&self, datanode: usize, key: &str) -> &str {
        let mut own = self.datanodes[datanode - 1].iter();
        &own.find(|(known, _)| known == key).expect("a property").1
    }

    /// Sets a property of one datanode, for its next start.
    pub fn set_datanode_property(&mut self, datanode: usize, key: &str, value: &str) {
        let own = &mut self.datanodes[datanode - 1];
        own.retain(|(known, _)| known != key);
        own.push((key.to_owned(), value.to_owned()));
    }

    /// Copies site properties from another cluster, so that processes that start later connect to it.
    pub fn copy_properties_from(&mut self, other: &Self, keys: &[&str]) {
        for key in keys {
            self.set(key, other.property(key));
        }
    }

    /// Creates a bucket, and its volume if needed. Returns its path in the mount.
    pub fn bucket(&self, volume: &str, bucket: &str) -> PathBuf {
        crate::layout::create_bucket(&self.mountpoint(), (volume, bucket), |args| {
            self.ozone(args)
        })
    }

    /// Makes processes that start later run another release, or with `None` this build.
    pub fn set_binary(&mut self, other: Option<PathBuf>) {
        self.options.old_binary = other;
    }

    /// Builds an `ozone` command that uses the site file.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.options.old_binary.clone().unwrap_or_else(binary));
        command.arg("--conf").arg(self.site_file()).args(args);
        command.envs(self.environment.clone());
        command
    }

    /// Runs `ozone` to completion.
    pub fn ozone(&self, args: &[&str]) -> Output {
        self.command(args)
            .output()
            .map(without_notices)
            .expect("the binary starts")
    }

    /// Runs `ozone`, asserts success, and returns its stdout.
    pub fn succeed(&self, args: &[&str]) -> String {
        let output = self.ozone(args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "ozone {args:?}: {error}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// The command that runs one of the processes.
    pub fn daemon_command(&self, daemon: Daemon) -> Command {
        match daemon {
            Daemon::Scm => self.command(&["scm"]),
            Daemon::Om => self.command(&["om"]),
            Daemon::Recon | Daemon::SecondRecon => self.command(&["recon"]),
            Daemon::OmNode(n) => self.om_command(n, &[]),
            Daemon::Datanode(n) => {
                let mut command = self.command(&["datanode"]);
                for (key, value) in &self.datanodes[n - 1] {
                    command.arg("--set").arg(format!("{key}={value}"));
                }
                command
            }
            Daemon::Mount => {
                let mut command = self.command(&["mount", self.property("ozone.om.address")]);
                command.arg(self.mountpoint());
                command
            }
        }
    }

    /// Starts one process and waits until it is ready.
    pub fn start_one(&mut self, daemon: Daemon) {
        self.spawn(daemon);
        wait_for(START_TIMEOUT, || self.ready(daemon));
    }

    /// Starts one process and does not wait.
    pub fn spawn(&mut self, daemon: Daemon) {
        self.spawn_with(daemon, &[]);
    }

    /// Like [`spawn`](Self::spawn), with further arguments.
    pub fn spawn_with(&mut self, daemon: Daemon, args: &[&str]) {
        let mut command = self.daemon_command(daemon);
        command.args(args);
        self.spawn_command(daemon, command);
    }

    /// Like [`spawn`](Self::spawn), with a changed [`daemon_command`](Self::daemon_command).
    pub fn spawn_command(&mut self, daemon: Daemon, mut command: Command) {
        assert!(
            !self.running.contains_key(&daemon),
            "{daemon} is already running"
        );
        if daemon == Daemon::Mount {
            assert_fuse();
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_file(daemon))
            .expect("a log");
        if self.options.log_requests {
            command
                .arg("--log-json")
                .env("OZONE_LOGLEVEL", REQUEST_LOG_FILTER);
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        self.running.insert(daemon, child);
        if !matches!(daemon, Daemon::Mount | Daemon::Recon | Daemon::SecondRecon) {
            self.servers.insert(daemon);
        }
    }

    /// Runs a process that is expected to fail at startup.
    pub fn refused(&self, daemon: Daemon) -> Refused {
        let output = self
            .daemon_command(daemon)
            .output()
            .expect("the binary starts");
        Refused::from(&output)
    }

    /// Returns the exit status of a started process, or `None` while it runs.
    pub fn ended(&mut self, daemon: Daemon) -> Option<ExitStatus> {
        let child = self.running.get_mut(&daemon).expect("a started daemon");
        let ended = child.try_wait().expect("the process status");
        if ended.is_some() {
            self.running.remove(&daemon);
        }
        ended
    }

    /// Panics if any started process has exited.
    pub fn assert_running(&mut self) {
        let started: Vec<_> = self.running.keys().copied().collect();
        for daemon in started {
            self.assert_runs(daemon);
        }
    }

    fn assert_runs(&mut self, daemon: Daemon) {
        if let Some(status) = self.ended(daemon) {
            panic!("{daemon} exited with {status}:\n{}", self.log_tail(daemon));
        }
    }

    /// Checks whether a process is healthy or mounted. Panics if it has exited.
    pub fn ready(&mut self, daemon: Daemon) -> Result<(), String> {
        self.assert_runs(daemon);
        if daemon == Daemon::Mount {
            return match is_mounted(&self.mountpoint()) {
                true => Ok(()),
                false => Err("nothing is mounted".to_owned()),
            };
        }
        match self.health(daemon)? {
            (200, _) => Ok(()),
            (_, details) => Err(format!("{daemon} is not healthy: {details}")),
        }
    }

    /// A server's HTTP port, for metrics and health.
    pub fn http_port(&self, daemon: Daemon) -> u16 {
        let address = match daemon {
            Daemon::Scm => self.property("ozone.scm.http-address"),
            Daemon::Om => self.property("ozone.om.http-address"),
            Daemon::Recon => self.property("ozone.recon.http-address"),
            Daemon::OmNode(n) => self.om_property("ozone.om.http-address", n),
            Daemon::Datanode(n) => &self.datanodes[n - 1][0].1,
            Daemon::Mount | Daemon::SecondRecon => {
                panic!("the site file has no HTTP port of {daemon}")
            }
        };
        let port = address.rsplit(':').next().expect("a port");
        port.parse().expect("a number")
    }

    /// Returns the HTTP status and the body of a server's `/health`.
    pub fn health(&self, daemon: Daemon) -> Result<(u16, Value), String> {
        let (status, body) = http::get(self.http_port(daemon), "/health")?;
        let details = serde_json::from_str(&body).map_err(|e| format!("{body}: {e}"))?;
        Ok((status, details))
    }

    /// The id of a running process. For the mount, that of its server.
    pub fn pid(&self, daemon: Daemon) -> u32 {
        server_of(self.running[&daemon].id())
    }

    /// Sends a signal, such as SIGSTOP.
    pub fn signal(&self, daemon: Daemon, signal: Signal) {
        send_signal(self.running[&daemon].id(), signal);
    }

    /// Pauses a process for `time`, like a suspended machine.
    pub fn pause(&self, daemon: Daemon, time: Duration) {
        pause(self.pid(daemon), time);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill9(&mut self, daemon: Daemon) {
        let mut child = self.running.remove(&daemon).expect("a running daemon");
        kill_child(&mut child).expect("SIGKILL");
    }

    /// Sends SIGTERM and asserts a clean exit.
    pub fn stop(&mut self, daemon: Daemon) {
        let mut child = self.running.remove(&daemon).expect("a running daemon");
        send_signal(child.id(), Signal::SIGTERM);
        let status = child.wait().expect("wait for the process");
        assert!(
            status.success(),
            "{daemon}: {status}:\n{}",
            self.log_tail(daemon)
        );
    }

    /// Stops everything, the mount first.
    pub fn stop_all(&mut self) {
        let all: Vec<_> = self.running.keys().copied().collect();
        all.into_iter().for_each(|daemon| self.stop(daemon));
    }

    fn log_file(&self, daemon: Daemon) -> PathBuf {
        self.dir().join("logs").join(format!("{daemon}.log"))
    }

    /// Returns the log of a process, across restarts.
    pub fn log(&self, daemon: Daemon) -> String {
        let log = fs::read(self.log_file(daemon)).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Ids of the requests of one operation that a server has logged
    /// ([`DaemonOptions::log_requests`]).
    pub fn request_ids(&self, daemon: Daemon, op: &str) -> Vec<String> {
        let log = self.log(daemon);
        let lines = log.lines().filter_map(|line| {
            let line: Value = serde_json::from_str(line).ok()?;
            let span = &line["span"];
            let id = span["request_id"].as_str()?.to_owned();
            (span["op"] == op).then_some(id)
        });
        lines.collect()
    }

    fn log_tail(&self, daemon: Daemon) -> String {
        let log = fs::read(self.log_file(daemon)).unwrap_or_default();
        String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL)..]).into_owned()
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        let fsck = self
            .servers
            .contains(&Daemon::Scm)
            .then(|| self.final_fsck());
        if std::thread::panicking() {
            for daemon in self.running.keys() {
                eprintln!("end of the log of {daemon}:\n{}", self.log_tail(*daemon));
            }
        }
        for child in self.running.values_mut() {
            let _ = kill_child(child);
        }
        // Fails harmlessly if nothing is mounted.
        let _ = umount2(&self.mountpoint(), MntFlags::MNT_DETACH);
        assert_no_panic_in(&self.dir().join("logs"));
        fsck.unwrap_or_default().assert_clean();
    }
}

/// Unmounts `path`. Retries while it is busy, because another test's child may hold an inherited descriptor until exec.
pub fn unmount(path: &Path) {
    wait_for(UNMOUNT_TIMEOUT, || {
        umount2(path, MntFlags::empty())
            .map_err(|e| format!("cannot unmount {}: {e}", path.display()))
    });
}

/// Whether an Ozone filesystem is mounted at `path`.
pub fn is_mounted(path: &Path) -> bool {
    let table = fs::read_to_string("/proc/self/mounts").expect("read /proc/self/mounts");
    let path = path.to_str().expect("a UTF-8 name");
    table.lines().any(|line| {
        let words: Vec<_> = line.split(' ').collect();
        words[1] == path && words[2] == "fuse.ozone"
    })
}
