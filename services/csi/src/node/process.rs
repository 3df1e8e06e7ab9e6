//! The process of `ozone mount` for one staged volume.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ozone_common::backoff::Backoff;
use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::kernel::{self, Table};
use crate::error::{CsiError, Result};

/// Pacing: the interval between two readings of the mount table, while a process starts or ends.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pacing: the first and the longest pause before a process is started again.
const RESTART_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(10));

/// The exit code of `ozone mount --exclusive` if another mount has the lock on its bucket. It is `EX_TEMPFAIL`.
pub const LOCKED_EXIT_CODE: u8 = 75;

/// The parts of the command line of `ozone mount` that all volumes share.
#[derive(Debug)]
pub struct MountCommand {
    /// The `ozone` binary.
    pub program: PathBuf,
    /// The options before `mount`, such as `--conf`.
    pub global_options: Vec<OsString>,
    /// The addresses of the OMs, separated by commas.
    pub oms: String,
    /// The socket of `ozone descriptor-store`.
    pub descriptor_store: PathBuf,
    /// Fails for a list of options that `ozone mount` would refuse.
    pub check_options: fn(&str) -> Result<(), CsiError>,
}

/// A staged volume. Later releases read it from the node's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Staged {
    /// `VOLUME/BUCKET`, the root of the mount.
    pub(super) volume: String,
    pub(super) path: PathBuf,
    pub(super) options: Vec<String>,
    /// Whether the mount locks its bucket. It is none of the `options`, which release 0.6.0 would refuse after a rollback.
    /// The mounts of that release have `None`, and serve all pods without a lock until they are staged again.
    pub(super) is_exclusive: Option<bool>,
}

/// A request to [`Process::supervise`].
pub(super) enum Order {
    /// Unmounts, and replies once the process has committed its changes.
    Unmount(oneshot::Sender<Result<()>>),
    /// Ends the process, and leaves the mount to the next plugin.
    Leave,
}

/// The server of one mount.
pub(super) struct Process {
    command: Arc<MountCommand>,
    staged: Staged,
    /// Absent between an exit and the next start.
    child: Option<Child>,
}

impl Process {
    pub(super) fn new(command: Arc<MountCommand>, staged: Staged) -> Self {
        Self {
            command,
            staged,
            child: None,
        }
    }

    /// Starts the first process, and returns when the mount is in the table.
    pub(super) async fn mount(&mut self) -> Result<()> {
        self.spawn()?;
        loop {
            let exit = timeout(POLL_INTERVAL, self.exit()).await;
            // An error here must not abandon a process that goes on to mount.
            let table = Table::read().await;
            if table.is_ok_and(|it| it.at(&self.staged.path).is_some()) {
                return Ok(());
            }
            let Ok(status) = exit else { continue };
            let volume = &self.staged.volume;
            return Err(match &status {
                Ok(status) if status.code() == Some(LOCKED_EXIT_CODE.into()) => {
                    CsiError::Refused(format!(
                        "{volume} is ReadWriteOnce, and another node has mounted it: stop its pods there, or use \
                         ReadWriteMany. `ozone client list` names that node, and the lock of a dead one ends with its session"
                    ))
                }
                _ => CsiError::Failed(format!(
                    "`ozone mount` of {volume} has ended ({}): the log of the node plugin has the reason",
                    describe(&status)
                )),
            });
        }
    }

    /// Keeps a process running until an order ends it. Each new one resumes the connection in the descriptor store.
    pub(super) async fn supervise(mut self, mut orders: mpsc::Receiver<Order>) {
        let mut pauses = Backoff::new(RESTART_PAUSE.0, RESTART_PAUSE.1);
        loop {
            let began = Instant::now();
            let serving = async {
                if self.child.is_none() {
                    sleep(pauses.next_delay()).await;
                    self.spawn()?;
                }
                Ok::<_, CsiError>(describe(&self.exit().await))
            };
            let order = tokio::select! {
                ended = serving => Err(ended.unwrap_or_else(|error| error.to_string())),
                order = orders.recv() => Ok(order),
            };
            match order {
                Err(reason) => {
                    tracing::warn!(volume = %self.staged.volume, %reason, "`ozone mount` has ended: starting it again");
                    if began.elapsed() > 2 * RESTART_PAUSE.1 {
                        pauses.reset();
                    }
                }
                Ok(Some(Order::Unmount(reply))) => {
                    let outcome = self.unmount().await;
                    let is_unmounted = outcome.is_ok();
                    // The call has ended only if the plugin exits.
                    let _ = reply.send(outcome);
                    if is_unmounted {
                        return;
                    }
                }
                Ok(Some(Order::Leave) | None) => return self.leave().await,
            }
        }
    }

    #[allow(unsafe_code)]
    fn spawn(&mut self) -> Result<()> {
        let (shared, staged) = (&self.command, &self.staged);
        let mut command = Command::new(&shared.program);
        command.args(&shared.global_options).arg("mount");
        command.arg(format!("{}:/{}", shared.oms, staged.volume));
        command.arg(&staged.path);
        command
            .arg("--descriptor-store")
            .arg(&shared.descriptor_store);
        for option in &staged.options {
            command.arg("-o").arg(option);
        }
        command.args((staged.is_exclusive == Some(true)).then_some("--exclusive"));
        // A snapshot of root in a pod would hold data beyond the quota, and block the deletion of the volume.
        command.args(["-o", "snapshots=ro"]);
        // In a group of its own, the process gets each signal once, from the plugin.
        command.stdin(Stdio::null()).process_group(0);
        // The process of a killed plugin must make room for that of the next one. The kernel may repeat this signal for
        // each thread of the plugin, and a second one ends the server like a crash.
        let follow_plugin = || set_pdeathsig(Signal::SIGTERM).map_err(io::Error::from);
        // SAFETY: the closure makes one system call, and neither allocates nor locks.
        unsafe { command.pre_exec(follow_plugin) };
        let child = command.spawn();
        self.child = Some(child.map_err(|error| CsiError::system("run", &shared.program, error))?);
        Ok(())
    }

    /// Waits for the exit of the process, if there is one. It is safe to cancel.
    async fn exit(&mut self) -> io::Result<ExitStatus> {
        let Some(child) = &mut self.child else {
            return Ok(ExitStatus::default());
        };
        let status = child.wait().await;
        self.child = None;
        status
    }

    async fn unmount(&mut self) -> Result<()> {
        // A process that is just starting finds no connection to resume, and mounts anew.
        loop {
            let had_process = self.child.is_some();
            kernel::release(&self.staged.path).await?;
            if !had_process {
                return Ok(());
            }
            if let Ok(status) = timeout(POLL_INTERVAL, self.exit()).await {
                self.report(&status);
            }
        }
    }

    async fn leave(mut self) {
        if let Some(pid) = self.child.as_ref().and_then(Child::id) {
            // This fails only for a process that has exited.
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM);
        }
        let status = self.exit().await;
        self.report(&status);
    }

    fn report(&self, status: &io::Result<ExitStatus>) {
        if !status.as_ref().is_ok_and(ExitStatus::success) {
            tracing::error!(volume = %self.staged.volume, status = %describe(status), "`ozone mount` has failed at its end: its messages above name any lost data");
        }
    }
}

fn describe(status: &io::Result<ExitStatus>) -> String {
    match status {
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    }
}
