//! A multi-process cluster with three SCMs, numbered from 1. [`Daemons`] runs the other servers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::ports::free_ports;
use crate::refused::without_notices;
use crate::wait::wait_for;
use crate::{DaemonOptions, Daemons, http};

/// The numbers of all SCMs.
pub const ALL: [usize; 3] = [1, 2, 3];
/// Upper bound on any wait.
pub const TIMEOUT: Duration = Duration::from_secs(120);
const SERVICE: &str = "scms";
const HTTP_KEY: &str = "ozone.scm.http-address";
const RATIS_KEY: &str = "ozone.scm.ratis.port";
const ADDRESS_KEYS: [&str; 5] = [
    HTTP_KEY,
    "ozone.scm.client.address",
    "ozone.scm.datanode.address",
    "ozone.scm.block.client.address",
    "ozone.scm.security.service.address",
];

/// The SCM processes, killed on drop, and the rest of their cluster.
pub struct Scms {
    pub daemons: Daemons,
    /// Further environment variables on the hosts of the SCMs.
    pub environment: Vec<(&'static str, PathBuf)>,
    running: BTreeMap<usize, Child>,
}

impl Scms {
    /// Writes the site file of a single SCM, which is SCM 1. Formats and starts nothing.
    pub fn single(options: DaemonOptions) -> Self {
        Self {
            daemons: Daemons::new(options),
            environment: Vec::new(),
            running: BTreeMap::new(),
        }
    }

    /// Writes the site file of three SCMs. Formats and starts nothing.
    pub fn three(options: DaemonOptions) -> Self {
        let mut cluster = Self::single(options);
        cluster.configure_three();
        cluster
    }

    /// Names three SCMs in the site file. SCM 1 keeps the ports of the single SCM.
    pub fn configure_three(&mut self) {
        let site = &mut self.daemons;
        site.set("ozone.scm.service.ids", SERVICE);
        site.set(&format!("ozone.scm.nodes.{SERVICE}"), "scm1,scm2,scm3");
        for key in ADDRESS_KEYS.into_iter().chain([RATIS_KEY]) {
            let host = if key == RATIS_KEY { "" } else { "127.0.0.1:" };
            let others = free_ports(2)
                .into_iter()
                .map(|port| format!("{host}{port}"));
            let values = [site.property(key).to_owned()].into_iter().chain(others);
            for (n, value) in ALL.into_iter().zip(values) {
                site.set(&format!("{key}.{SERVICE}.scm{n}"), &value);
            }
        }
    }

    /// The value of a key for one SCM.
    pub fn property(&self, n: usize, key: &str) -> &str {
        match n {
            1 => self.daemons.property(key),
            _ => self.daemons.property(&format!("{key}.{SERVICE}.scm{n}")),
        }
    }

    /// The directory with all data of an SCM.
    pub fn dir(&self, n: usize) -> PathBuf {
        self.daemons.dir().join(format!("scm{n}"))
    }

    /// A property of an SCM's `VERSION` file.
    pub fn version(&self, n: usize, property: &str) -> String {
        let text = fs::read_to_string(self.dir(n).join("scm/current/VERSION")).expect("VERSION");
        let mut values = text
            .lines()
            .filter_map(|line| line.strip_prefix(property)?.strip_prefix('='));
        values
            .next()
            .unwrap_or_else(|| panic!("no {property} in {text}"))
            .to_owned()
    }

    /// Builds an `ozone` command for the host of an SCM.
    pub fn command(&self, n: usize, args: &[&str]) -> Command {
        let mut command = self.daemons.command(args);
        command
            .envs(self.environment.clone())
            .arg("--set")
            .arg(format!("ozone.scm.node.id=scm{n}"));
        command
            .arg("--set")
            .arg(format!("ozone.metadata.dirs={}", self.dir(n).display()));
        command
    }

    /// Runs `ozone` on the host of an SCM.
    pub fn ozone(&self, n: usize, args: &[&str]) -> Output {
        self.command(n, args)
            .output()
            .map(without_notices)
            .expect("the binary starts")
    }

    /// Runs `ozone` on the host of an SCM, asserts success, and returns its stdout.
    pub fn succeed(&self, n: usize, args: &[&str]) -> String {
        let output = self.ozone(n, args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "ozone {args:?} on scm{n}: {error}");
        String::from_utf8(output.stdout).expect("text")
    }

    fn log_file(&self, n: usize) -> PathBuf {
        self.daemons.dir().join(format!("logs/scm{n}.log"))
    }

    /// Returns the log of an SCM, across restarts.
    pub fn log(&self, n: usize) -> String {
        fs::read_to_string(self.log_file(n)).unwrap_or_default()
    }

    /// Starts an SCM and does not wait.
    pub fn spawn(&mut self, n: usize) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_file(n));
        let mut command = self.command(n, &["scm"]);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.expect("a log"));
        let previous = self
            .running
            .insert(n, command.spawn().expect("the binary starts"));
        assert!(previous.is_none(), "scm{n} is already running");
    }

    /// Starts an SCM, and waits until it leads or follows with a vote.
    pub fn start(&mut self, n: usize) {
        self.spawn(n);
        self.wait_healthy(n);
    }

    /// Formats and starts SCM 1.
    pub fn start_primary(&mut self) {
        self.succeed(1, &["scm", "--init"]);
        self.start(1);
    }

    /// Bootstraps and starts an SCM.
    pub fn join(&mut self, n: usize) {
        self.succeed(n, &["scm", "--bootstrap"]);
        self.start(n);
    }

    /// Waits until an SCM leads or follows with a vote. Panics if it exits.
    pub fn wait_healthy(&mut self, n: usize) {
        wait_for(TIMEOUT, || {
            assert!(!self.has_exited(n), "scm{n} exited:\n{}", self.log(n));
            match self.health(n)? {
                (200, _) => Ok(()),
                (_, details) => Err(format!("scm{n} is not healthy: {details}")),
            }
        });
    }

    /// Returns the HTTP status and the body of an SCM's `/health`.
    pub fn health(&self, n: usize) -> Result<(u16, Value), String> {
        let port = self
            .property(n, HTTP_KEY)
            .rsplit(':')
            .next()
            .expect("a port");
        let (status, body) = http::get(port.parse().expect("a number"), "/health")?;
        Ok((
            status,
            serde_json::from_str(&body).map_err(|e| format!("{body}: {e}"))?,
        ))
    }

    /// Returns the role and the UUID of each member, from `ozone admin scm roles`.
    pub fn roles(&self) -> BTreeMap<usize, (String, String)> {
        let output = self.daemons.succeed(&["admin", "scm", "roles"]);
        let parse = |line: &str| {
            let [_, port, role, id, _] = line.split(':').collect::<Vec<_>>()[..] else {
                panic!("unexpected line {line}");
            };
            let n = ALL
                .into_iter()
                .find(|n| self.property(*n, RATIS_KEY) == port);
            (
                n.expect("a configured port"),
                (role.to_owned(), id.to_owned()),
            )
        };
        let roles: BTreeMap<_, _> = output.lines().map(parse).collect();
        assert_eq!(roles.len(), output.lines().count(), "{output}");
        roles
    }

    pub fn leader(&self) -> usize {
        let leader = self
            .roles()
            .into_iter()
            .find(|(_, (role, _))| role == "LEADER");
        leader.expect("a leader").0
    }

    /// Whether a started SCM has exited.
    pub fn has_exited(&mut self, n: usize) -> bool {
        let child = self.running.get_mut(&n).expect("a started SCM");
        child.try_wait().expect("the process status").is_some()
    }

    /// Sends a signal, such as SIGSTOP.
    pub fn signal(&self, n: usize, signal: Signal) {
        crate::cluster::send_signal(self.running[&n].id(), signal);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill9(&mut self, n: usize) {
        let mut child = self.running.remove(&n).expect("a started SCM");
        child.kill().expect("SIGKILL");
        child.wait().expect("wait for the process");
    }

    /// Kills an SCM and removes all its data.
    pub fn lose_disk(&mut self, n: usize) {
        self.kill9(n);
        fs::remove_dir_all(self.dir(n)).expect("the SCM's directory");
    }
}

impl Drop for Scms {
    fn drop(&mut self) {
        let up = self
            .running
            .values()
            .filter(|child| crate::fsck::responds(child.id()));
        let fsck = (2 * up.count() > ALL.len()).then(|| self.daemons.final_fsck());
        for n in self.running.keys().copied().collect::<Vec<_>>() {
            self.kill9(n);
        }
        for n in ALL.into_iter().filter(|_| std::thread::panicking()) {
            let log = self.log(n);
            let lines: Vec<_> = log.lines().collect();
            eprintln!(
                "end of the log of scm{n}:\n{}",
                lines[lines.len().saturating_sub(25)..].join("\n")
            );
        }
        fsck.unwrap_or_default().assert_clean();
    }
}
