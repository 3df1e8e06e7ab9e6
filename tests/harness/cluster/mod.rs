//! A mounted single-process cluster (`ozone up`) that tests can kill, stop and restart, or share.

mod options;
mod pool;
mod second_mount;
mod sharing;

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

pub use self::options::{ClusterOptions, EVICTION_KEY};
pub use self::pool::run_with_pool;
pub use self::second_mount::SecondMount;
use self::sharing::Turn;
use crate::erasure;
use crate::fsck::{FsckOutcome, responds};
use crate::metrics;
use crate::panics::assert_no_panic;
use crate::refused::Refused;
use crate::refused::without_notices;
use crate::signal::kill;
use crate::site::NO_UNDELETE;

const START_TIMEOUT: Duration = Duration::from_secs(90);
/// Last line of the startup summary.
const LAST_LINE: &str = "Ctrl-C stops it";
/// Bytes of the log to print on failure.
const LOG_TAIL: usize = 4 << 10;
/// The eviction timeout of tests that wait for an eviction. Assumption: a busy machine stalls no mount for this long.
pub const EVICTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The log message of the OM for each eviction.
pub const EVICTION_MESSAGE: &str = "evicting a client";

/// A cluster with a mount. On drop it must pass fsck if it runs, and is killed and unmounted.
/// A [shared](Self::shared) one goes to the next test instead.
pub struct Cluster {
    options: ClusterOptions,
    temp: TempDir,
    /// Holds the mount point and the standard error. It differs from `temp` if the pool runs the cluster.
    home: PathBuf,
    dir: PathBuf,
    /// Further arguments of `ozone up`.
    args: Vec<String>,
    running: Option<Running>,
    /// The process, unless the pool runs it.
    child: Option<Child>,
    /// Set if the cluster is shared.
    turn: Option<Turn>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Running {
    pid: u32,
    om: String,
    om_http: u16,
    summary: Vec<String>,
}

impl Cluster {
    /// Starts a new cluster and waits until it is mounted and writable.
    pub fn start(options: ClusterOptions) -> Self {
        let mut cluster = Self::new(options);
        cluster.restart();
        cluster
    }

    /// Creates a cluster without starting it.
    pub fn new(mut options: ClusterOptions) -> Self {
        if erasure::is_default() && options.datanodes >= 3 && options.replication != Some("ONE") {
            let (key, value) = erasure::SHORT_DELAY;
            options.sets.insert(0, format!("{key}={value}"));
            options.replication = Some(erasure::SCHEME);
            options.datanodes = options.datanodes.max(erasure::DATANODES);
        }
        assert_fuse();
        let temp = cluster_dir("ozone-test-");
        let dir = options
            .dir
            .clone()
            .unwrap_or_else(|| temp.path().join("data"));
        fs::create_dir(temp.path().join("mnt")).expect("a mount point");
        Self {
            options,
            home: temp.path().to_owned(),
            temp,
            dir,
            args: Vec::new(),
            running: None,
            child: None,
            turn: None,
        }
    }

    /// Starts the cluster on its existing data, after [`Cluster::kill9`] or [`Cluster::stop`].
    pub fn restart(&mut self) {
        if let Err(refused) = self.try_start() {
            let log = self.log_tail();
            panic!("the cluster did not start: {refused:?}\nend of its log:\n{log}");
        }
    }

    /// Starts the cluster, or returns the exit code and stderr of the failed start.
    pub fn try_start(&mut self) -> Result<(), Refused> {
        let mut child = self.spawn();
        let summary = read_summary(child.stdout.take().expect("a pipe"), START_TIMEOUT);
        let om = summary.iter().find_map(|line| {
            let words: Vec<_> = line.split_whitespace().collect();
            let web = words.get(2)?.strip_suffix("/health")?;
            let port = web.rsplit(':').next()?.parse().ok()?;
            (words[0] == "OM").then(|| (words[1].to_owned(), port))
        });
        if let Some((om, om_http)) = om {
            self.running = Some(Running {
                pid: child.id(),
                om,
                om_http,
                summary,
            });
            self.child = Some(child);
            return Ok(());
        }
        // The process has exited or timed out.
        let _ = child.kill();
        let code = child.wait().expect("the exit code").code();
        let text = self.errors();
        Err(Refused { code, text })
    }

    fn spawn(&self) -> Child {
        assert_no_panic(&self.errors());
        assert!(self.running.is_none(), "the cluster is already running");
        self.up()
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(self.error_file()).expect("a file for errors"))
            .spawn()
            .expect("the binary starts")
    }

    /// Starts the cluster and kills it after `moment`, or earlier if it is already up.
    pub fn kill_during_start(&mut self, moment: Duration) {
        let mut child = self.spawn();
        read_summary(child.stdout.take().expect("a pipe"), moment);
        child.kill().expect("SIGKILL");
        child.wait().expect("wait for the process");
    }

    /// Sets a configuration key (`key=value`) from the next start on.
    pub fn set(&mut self, pair: &str) {
        self.options.sets.push(pair.to_owned());
    }

    /// Sets further arguments of `ozone up` from the next start on.
    pub fn set_args(&mut self, args: &[&str]) {
        self.args = args.iter().map(|arg| (*arg).to_owned()).collect();
    }

    /// The command that starts this cluster.
    pub fn up(&self) -> Command {
        let mut command = Command::new(binary());
        command.arg("up").arg("--auto-ports").args(&self.args);
        command
            .arg("--dir")
            .arg(&self.dir)
            .envs(self.options.environment.clone());
        command.arg("--mount").arg(self.mountpoint());
        command
            .arg("--datanodes")
            .arg(self.options.datanodes.to_string());
        command.args((!self.options.recon).then_some("--no-recon"));
        command.args((!self.options.local_calls).then_some("--no-local-calls"));
        if let Some(replicas) = self.options.replication {
            command.args(["--replication", replicas]);
        }
        if !self.options.default_undelete {
            let (key, value) = NO_UNDELETE;
            command.args(["--set", &format!("{key}={value}")]);
        }
        for set in &self.options.sets {
            command.args(["--set", &set.replace("{dir}", &self.dir.to_string_lossy())]);
        }
        command
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill9(&mut self) {
        let mut child = self.take_child();
        child.kill().expect("SIGKILL");
        child.wait().expect("wait for the process");
    }

    fn take_child(&mut self) -> Child {
        self.assert_unshared();
        self.running = None;
        self.child.take().expect("the cluster runs")
    }

    /// Ends a test that has destroyed the only copy of some data. The final fsck must report that.
    pub fn end_with_lost_data(&mut self) {
        let site = self.site_file().display().to_string();
        let fsck = self.ozone(&["--conf", &site, "admin", "fsck", "--deep", "--settle", "0s"]);
        assert_eq!(fsck.status.code(), Some(2), "{fsck:?}");
        self.kill9();
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        self.assert_unshared();
        send_signal(self.pid(), signal);
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.running.as_ref().expect("the cluster runs").pid
    }

    /// Pauses all servers and the mount for `time`, like a suspended machine.
    pub fn pause(&self, time: Duration) {
        self.assert_unshared();
        pause(self.pid(), time);
    }

    /// Sends SIGTERM and asserts a clean exit.
    pub fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        self.wait_for_exit();
    }

    /// Waits for the process to exit, and asserts success.
    pub fn wait_for_exit(&mut self) {
        let status = self.take_child().wait().expect("wait for the process");
        assert!(
            status.success(),
            "stopping failed with {status}: {}",
            self.log_tail()
        );
    }

    /// Waits for the process to exit, and returns its exit code and stderr.
    pub fn wait_for_failure(&mut self) -> Refused {
        let status = self.take_child().wait().expect("wait for the process");
        let (code, text) = (status.code(), self.errors());
        Refused { code, text }
    }

    /// The mount point.
    pub fn mountpoint(&self) -> PathBuf {
        self.home.join("mnt")
    }

    /// The data directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The site file that the cluster writes for its clients.
    pub fn site_file(&self) -> PathBuf {
        self.dir.join("conf/ozone-site.xml")
    }

    /// A directory for the files of the test, on the local disk.
    pub fn scratch(&self) -> &Path {
        self.temp.path()
    }

    /// Creates a bucket, and its volume if needed. Returns its path in the mount.
    pub fn bucket(&self, volume: &str, bucket: &str) -> PathBuf {
        crate::layout::create_bucket(&self.mountpoint(), (volume, bucket), |args| {
            self.ozone(args)
        })
    }

    /// The OM's HTTP port, for metrics and health.
    pub fn om_http(&self) -> u16 {
        self.running.as_ref().expect("the cluster runs").om_http
    }

    /// The port of Recon's console and API.
    pub fn recon_port(&self) -> u16 {
        let line = self
            .summary()
            .iter()
            .find(|line| line.starts_with("  console"));
        let port = line.and_then(|line| line.rsplit(':').next()?.parse().ok());
        port.unwrap_or_else(|| panic!("Recon does not run: {line:?}"))
    }

    /// The lines of the startup summary.
    pub fn summary(&self) -> &[String] {
        &self.running.as_ref().expect("the cluster runs").summary
    }

    /// The OM's RPC address.
    pub fn om_address(&self) -> &str {
        &self.running.as_ref().expect("the cluster runs").om
    }

    /// Returns the number of successful OM requests of type `op` since startup.
    pub fn om_requests(&self, op: &str) -> u64 {
        let labels = [format!("op=\"{op}\""), "status=\"OK\"".to_owned()];
        self.metric("om_requests_total", &labels)
    }

    /// See [`metrics::await_delegation`].
    pub fn await_delegation(&self, dir: &Path) {
        metrics::await_delegation(self.om_http(), dir);
    }

    /// Returns the total seconds that the OM has spent on requests of type `op` since startup.
    pub fn om_seconds(&self, op: &str) -> f64 {
        let labels = [format!("op=\"{op}\"")];
        let values = metrics::values(self.om_http(), "om_request_seconds_sum", &labels);
        values
            .first()
            .map_or(0.0, |number| number.parse().expect("a number"))
    }

    /// Returns the value of a metric, or 0 if it is not exported.
    pub fn metric(&self, name: &str, labels: &[String]) -> u64 {
        let values = metrics::values(self.om_http(), name, labels);
        values
            .first()
            .map_or(0, |number| number.parse().expect("a number"))
    }

    /// Returns the sum of a counter over all its labels.
    pub fn metric_sum(&self, name: &str) -> u64 {
        metrics::sum(self.om_http(), name, &[])
    }

    /// Runs the binary against this cluster.
    pub fn ozone(&self, args: &[&str]) -> Output {
        let om = self.om_address();
        Command::new(binary())
            .arg("--set")
            .arg(format!("ozone.om.address={om}"))
            .args(args)
            .output()
            .map(without_notices)
            .expect("the binary starts")
    }

    /// Starts another mount in a separate process.
    pub fn mount_again(&self) -> SecondMount {
        self.mount_again_with("rw")
    }

    /// Like [`Cluster::mount_again`], with `-o` options.
    pub fn mount_again_with(&self, options: &str) -> SecondMount {
        let dir = tempfile::tempdir().expect("a mount point");
        self.adopt(SecondMount::start(self.om_address(), dir, options))
    }

    /// Returns the cluster's log, across restarts. That of a shared cluster begins with this test.
    pub fn log(&self) -> String {
        let log = fs::read(self.log_file()).unwrap_or_default();
        let start = self.turn.as_ref().map_or(0, Turn::log_start);
        // A log that has become shorter was rotated.
        String::from_utf8_lossy(log.get(start..).unwrap_or(&log)).into_owned()
    }

    fn log_file(&self) -> PathBuf {
        self.dir.join("ozone.log")
    }

    /// Returns the process's stderr since its last start.
    pub fn errors(&self) -> String {
        fs::read_to_string(self.error_file()).unwrap_or_default()
    }

    fn error_file(&self) -> PathBuf {
        self.home.join("stderr")
    }

    fn log_tail(&self) -> String {
        // On a shared cluster, the cause of a failure may precede the test.
        let log = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL)..]).into_owned()
    }
}

/// Creates the temporary directory of a cluster. With `KEEP_DATA` set, it outlives the test.
pub fn cluster_dir(prefix: &str) -> TempDir {
    let mut dir = TempDir::with_prefix(prefix).expect("a temporary directory");
    if std::env::var_os("KEEP_DATA").is_some() {
        dir.disable_cleanup(true);
        eprintln!("keeping data and logs in {}", dir.path().display());
    }
    dir
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let stray_names = self.stray_names();
        let mut fsck = FsckOutcome::default();
        if let Some(mut child) = self.child.take() {
            if responds(child.id()) {
                fsck = FsckOutcome::of(&self.site_file());
            }
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("end of the cluster's log:\n{}", self.log_tail());
        }
        // Fails harmlessly if nothing is mounted.
        let _ = umount2(&self.temp.path().join("mnt"), MntFlags::MNT_DETACH);
        assert_no_panic(&self.errors());
        fsck.assert_clean();
        if let Some(turn) = self.turn.take() {
            turn.end(stray_names);
        }
    }
}

pub(crate) fn send_signal(process: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(process).expect("a process id"));
    kill(pid, signal).expect("signal the process");
}

/// Sends SIGSTOP to a process, and SIGCONT after `time`.
pub(crate) fn pause(process: u32, time: Duration) {
    send_signal(process, Signal::SIGSTOP);
    std::thread::sleep(time);
    send_signal(process, Signal::SIGCONT);
}

/// A process that is paused until this is dropped, also by a panic. Meanwhile the test must start no process if it has
/// a file of that mount open: the child would wait in its close.
#[must_use]
pub struct Paused(u32);

impl Paused {
    /// Returns once the process has stopped.
    pub fn new(process: u32) -> Self {
        send_signal(process, Signal::SIGSTOP);
        Self(process)
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        // The test may have killed the process.
        let _ = kill(Pid::from_raw(self.0.cast_signed()), Signal::SIGCONT);
    }
}

/// Panics if FUSE is unavailable.
pub(crate) fn assert_fuse() {
    assert!(
        Path::new("/dev/fuse").exists(),
        "/dev/fuse does not exist: load the kernel's fuse module (modprobe fuse), or pass the \
         device into the container (--device /dev/fuse --cap-add SYS_ADMIN)"
    );
}

/// Returns the path of the `ozone` binary from the same build as the running executable.
pub fn binary() -> PathBuf {
    let program = std::env::current_exe().expect("the path of this program");
    // Cargo puts a test program into `build/PACKAGE/HASH/out` below the directory of its profile.
    let mut dir = program.parent().expect("a target directory");
    if dir.ends_with("out") {
        dir = dir.ancestors().nth(4).expect("a target directory");
    }
    let path = dir.join("ozone");
    assert!(
        path.exists(),
        "{} does not exist: build it first: cargo build --workspace",
        path.display()
    );
    path
}

/// Copies the `ozone` binary to `target` in a child process. Another test's child could inherit a writable descriptor
/// from the test process, and executing the copy would then fail with ETXTBSY.
pub fn copy_binary(target: &Path) {
    let status = Command::new("cp").arg(binary()).arg(target).status();
    assert!(
        status.expect("start cp").success(),
        "cannot copy the binary"
    );
}

/// Reads the startup summary. Returns no lines if the process exits or is not up within `limit`. A thread keeps
/// draining the pipe, so that the process never blocks on it.
fn read_summary(stdout: ChildStdout, limit: Duration) -> Vec<String> {
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            // The receiver is dropped after the summary.
            let _ = sender.send(line);
        }
    });
    let deadline = Instant::now() + limit;
    let mut summary = Vec::new();
    loop {
        match lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(line) if line.starts_with(LAST_LINE) => return summary,
            Ok(line) => summary.push(line),
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return Vec::new(),
        }
    }
}
