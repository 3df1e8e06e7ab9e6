//! Servers, mounts and tools as child processes.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, umount2};
use ozone_tests::http;
use ozone_tests::signal::server_of;
use procfs::process::Process;

use crate::error::{BenchError, Result, io_error};

const START_TIMEOUT: Duration = Duration::from_secs(180);
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Lines of a log that an error quotes.
const LOG_TAIL: usize = 10;

/// Runs a command to its end, and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output();
    let output = output.map_err(io_error("start", command.get_program().as_ref()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let words: Vec<_> = command.get_args().take(4).collect();
    Err(BenchError::Program {
        name: format!("{} {words:?}", command.get_program().display()),
        problem: format!(
            "failed with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        ),
    })
}

/// A process. It keeps running after a drop.
pub(crate) struct Server {
    child: Child,
    log: PathBuf,
}

impl Server {
    /// Starts the process in a session of its own. The scheduler then shares the cores between processes instead of
    /// threads, as it does between services.
    pub(super) fn start(command: &Command, log: PathBuf) -> Result<Self> {
        let open = || {
            File::options()
                .create(true)
                .append(true)
                .open(&log)
                .map_err(io_error("create", &log))
        };
        let variables = command
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?)));
        let child = Command::new("setsid")
            .arg(command.get_program())
            .args(command.get_args())
            .envs(variables)
            .stdin(Stdio::null())
            .stdout(open()?)
            .stderr(open()?)
            .spawn();
        let child = child.map_err(io_error("start", command.get_program().as_ref()))?;
        Ok(Self { child, log })
    }

    pub(super) fn process(&self) -> Result<Process> {
        Ok(Process::new(self.child.id().cast_signed())?)
    }

    fn runs(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits until `ready` holds. Fails as soon as the process exits.
    pub(crate) fn wait_until(&mut self, ready: impl Fn() -> bool) -> Result<()> {
        let start = Instant::now();
        while !ready() {
            if !self.runs() || start.elapsed() > START_TIMEOUT {
                let log = fs::read_to_string(&self.log).unwrap_or_default();
                let lines: Vec<_> = log.lines().collect();
                let tail = lines[lines.len().saturating_sub(LOG_TAIL)..].join("\n");
                return Err(BenchError::Program {
                    name: self.log.with_extension("").display().to_string(),
                    problem: format!("did not start. Its log ends with:\n{tail}"),
                });
            }
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Waits until a GET of `path` succeeds.
    pub(crate) fn wait_for_page(&mut self, address: SocketAddr, path: &str) -> Result<()> {
        self.wait_until(|| matches!(http::get_from(address, path), Ok((200, _))))
    }
}

/// A FUSE mount on the host of the calling thread, unmounted on drop.
pub(crate) struct Mount {
    server: Server,
    point: PathBuf,
}

impl Mount {
    /// Runs the command that `command` returns for a new mount point in `dir`.
    pub(super) fn start(dir: &Path, command: impl FnOnce(&Path) -> Command) -> Result<Self> {
        let point = tempfile::TempDir::with_prefix_in("mount-", dir);
        let point = point
            .map_err(io_error("create a directory in", dir))?
            .keep();
        let disk = fs::metadata(dir).map_err(io_error("stat", dir))?.dev();
        let mut server = Server::start(&command(&point), point.with_extension("log"))?;
        server.wait_until(|| fs::metadata(&point).is_ok_and(|root| root.dev() != disk))?;
        Ok(Self { server, point })
    }

    /// The process that answers the kernel.
    pub(super) fn process(&self) -> Result<Process> {
        Ok(Process::new(
            server_of(self.server.child.id()).cast_signed(),
        )?)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.point
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Fails if the process has unmounted after an error.
        let _ = umount2(&self.point, MntFlags::MNT_DETACH);
        let start = Instant::now();
        while self.server.runs() {
            if start.elapsed() > EXIT_TIMEOUT {
                eprintln!(
                    "the process of {} still runs after its unmount",
                    self.point.display()
                );
                break;
            }
            sleep(POLL_INTERVAL);
        }
    }
}
