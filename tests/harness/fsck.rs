//! The check with which a test of a cluster ends.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::cluster::binary;

/// Time for the last replica to catch up, or for the repair after a fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The exit code of a check that could not be completed, for example during an election.
const UNKNOWN: i32 = 3;

/// The outcome of `ozone admin fsck --deep`. A `drop` asserts it only after it has ended its processes.
#[must_use]
#[derive(Default)]
pub struct FsckOutcome(Option<String>);

impl FsckOutcome {
    /// Checks the cluster of a site file, unless the test has already failed.
    pub fn of(site_file: &Path) -> Self {
        let mut ozone = Command::new(binary());
        ozone.arg("--conf").arg(site_file);
        Self::by(ozone)
    }

    /// Like [`of`](Self::of), with an `ozone` command that reaches the cluster.
    pub fn by(mut ozone: Command) -> Self {
        ozone.args([
            "admin",
            "fsck",
            "--deep",
            "--settle",
            &format!("{}s", SETTLE_TIMEOUT.as_secs()),
        ]);
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while !std::thread::panicking() {
            let output = ozone.output().expect("the binary starts");
            if output.status.success() {
                break;
            }
            if output.status.code() != Some(UNKNOWN) || Instant::now() > deadline {
                let text = [output.stdout, output.stderr].concat();
                return Self(Some(String::from_utf8_lossy(&text).into_owned()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Self::default()
    }

    /// Panics with the report if fsck has found a fault.
    pub fn assert_clean(self) {
        if let Some(report) = self.0 {
            panic!("the final fsck has failed:\n{report}");
        }
    }
}

/// Whether a process is neither stopped by a signal nor a zombie.
pub(crate) fn responds(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ")
        .is_some_and(|(_, state)| !state.starts_with(['T', 'Z']))
}
