//! Libraries for `LD_PRELOAD`, compiled when they are needed.

use std::path::Path;
use std::process::Command;

/// Returns the command that compiles the C file `source` into `library`.
pub fn compiler(source: &Path, library: &Path) -> Command {
    let mut command = Command::new("cc");
    command.args(["-std=gnu23", "-shared", "-fPIC", "-o"]);
    command.args([library, source]);
    command
}
