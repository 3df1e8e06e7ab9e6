//! Stop signals and the shutdown of a mount.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Error, Result};
use ozone_common::report;
use ozone_fs::{MountError, MountedFs};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// Timeout for committing buffered data during a forced unmount.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// How long applications get to close their files after the mount is detached.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between attempts to unmount a busy filesystem.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// `EX_TEMPFAIL`. Both systemd and the supervisor restart a service only after a failure.
const RESTART_CODE: u8 = 75;

static RESTART: Notify = Notify::const_new();
static IS_RESTARTING: AtomicBool = AtomicBool::new(false);

/// Stops this service like a signal, but lets it be started again.
pub(crate) fn restart() {
    IS_RESTARTING.store(true, Ordering::Release);
    RESTART.notify_one();
}

/// Returns the exit code of a command that has ended without an error.
pub(crate) fn exit_code() -> ExitCode {
    if IS_RESTARTING.load(Ordering::Acquire) {
        ExitCode::from(RESTART_CODE)
    } else {
        ExitCode::SUCCESS
    }
}

/// Handlers for SIGINT and SIGTERM. Until they are installed, either signal kills the process.
pub(crate) struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    /// The number of signals that the guard of this process has received.
    forwarded: Option<watch::Receiver<u32>>,
    received: u32,
    returned: u32,
}

impl StopSignals {
    pub(crate) fn watch() -> Result<Self> {
        let watch = |kind| signal(kind).context("cannot install signal handlers");
        Ok(Self {
            interrupt: watch(SignalKind::interrupt())?,
            terminate: watch(SignalKind::terminate())?,
            forwarded: None,
            received: 0,
            returned: 0,
        })
    }

    /// Adds the signals of the guard. One that a service manager sends to both processes counts once.
    pub(crate) fn with_forwarded(self, count: watch::Receiver<u32>) -> Self {
        Self {
            forwarded: Some(count),
            ..self
        }
    }

    /// Waits for the next signal, or for [`restart`].
    pub(crate) async fn recv(&mut self) {
        loop {
            let forwarded = self
                .forwarded
                .as_mut()
                .map_or(0, |it| *it.borrow_and_update());
            if self.received.max(forwarded) > self.returned {
                self.returned += 1;
                return;
            }
            let count = self.forwarded.as_mut();
            let is_forwarded = async { count?.changed().await.ok() };
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                () = RESTART.notified() => {}
                Some(()) = is_forwarded => continue,
            }
            self.received += 1;
        }
    }
}

/// Waits for SIGINT or SIGTERM.
pub(crate) async fn stop() -> Result<()> {
    StopSignals::watch()?.recv().await;
    Ok(())
}

/// Unmounts once the filesystem is no longer busy. Polls, because the kernel sends no notification.
async fn unmount_when_idle(mounted: &MountedFs) -> Result<(), MountError> {
    loop {
        // Another process may unmount it at any time.
        if let Ok(ended) = timeout(RETRY_INTERVAL, mounted.wait()).await {
            return ended;
        }
        match mounted.unmount().await {
            Err(error) if !matches!(error, MountError::Lost(_)) => {}
            ended => return ended,
        }
    }
}

/// Unmounts, and waits while the filesystem is busy. A second signal triggers [`force_unmount`].
pub(crate) async fn unmount(mounted: &MountedFs, signals: &mut StopSignals) -> Result<()> {
    let unmounted = async {
        match mounted.unmount().await {
            Err(error) if !matches!(error, MountError::Lost(_)) => {
                report!(
                    "ozone: {error}; stopping once more (Ctrl-C or SIGTERM) forces the unmount"
                );
                unmount_when_idle(mounted).await
            }
            ended => ended,
        }
    };
    tokio::select! {
        ended = unmounted => ended.map_err(Error::from),
        () = signals.recv() => force_unmount(mounted).await,
    }
}

/// Commits buffered data and detaches a busy mount. Fails if any data could not be committed.
pub(crate) async fn force_unmount(mounted: &MountedFs) -> Result<()> {
    // A timeout is harmless here: the data is committed again after the last close.
    let _ = timeout(SYNC_TIMEOUT, mounted.sync()).await;
    if let Ok(ended) = timeout(DETACH_TIMEOUT, mounted.detach()).await {
        return ended.map_err(Error::from);
    }
    // Commit the writes that arrived since the first sync.
    let committed = timeout(SYNC_TIMEOUT, mounted.sync()).await.unwrap_or(false);
    let path = mounted.path();
    match committed {
        true => {
            report!(
                "ozone: {} is unmounted; exiting although processes may still have files open there",
                path.display()
            );
            Ok(())
        }
        false => Err(MountError::Lost(path.to_owned()).into()),
    }
}
