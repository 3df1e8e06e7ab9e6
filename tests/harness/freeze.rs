//! A filesystem on which every write hangs (`fsfreeze`).

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use crate::power::PowerDisk;

/// Freezes, reports that, and thaws at the end of its input or after ten minutes.
const SCRIPT: &str = r#"trap '' HUP INT TERM PIPE
fsfreeze --freeze "$0" || exit
echo
read -r -t 600
fsfreeze --unfreeze "$0""#;

/// A frozen disk. A process that waits for it cannot be killed, so a process in a group of its own thaws the disk when
/// this is dropped or the test is killed. Drop it before the cluster.
pub struct Frozen(Child);

impl Frozen {
    /// Returns once the disk is frozen.
    pub fn new(disk: &PowerDisk) -> Self {
        let mut command = Command::new("bash");
        command
            .args(["-c", SCRIPT])
            .arg(disk.path())
            .process_group(0);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut frozen = Self(child.expect("bash"));
        let output = frozen.0.stdout.as_mut().expect("a pipe");
        output
            .read_exact(&mut [0])
            .expect("fsfreeze, of util-linux");
        frozen
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // Closes the script's input first.
        let _ = self.0.wait();
    }
}
