//! A cgroup that limits the memory of a process, with its page cache.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use procfs::process::Process;

use crate::error::{BenchError, Result};

const ROOT: &str = "/sys/fs/cgroup";

/// Removed on drop. Its processes must have ended by then.
pub(super) struct Cgroup(PathBuf);

impl Cgroup {
    pub(super) fn create(bytes: u64) -> Result<Self> {
        let mut groups = Process::myself()?.cgroups()?.0.into_iter();
        let version_1 = groups.find(|it| it.controllers.iter().any(|name| name == "memory"));
        let (parent, limit, swap) = match version_1 {
            Some(own) => (
                format!("{ROOT}/memory{}", own.pathname),
                "memory.limit_in_bytes",
                "memory.swappiness",
            ),
            // In version 2, a group with processes cannot have children with limits.
            None => (ROOT.to_owned(), "memory.max", "memory.swap.max"),
        };
        let path = Path::new(&parent).join(format!("ozone-bench-{}", std::process::id()));
        let failed = |source| BenchError::Cgroup {
            path: path.clone(),
            source,
        };
        fs::create_dir(&path).map_err(failed)?;
        let group = Self(path.clone());
        fs::write(path.join(limit), bytes.to_string()).map_err(failed)?;
        // A kernel without swap lacks the file.
        let _ = fs::write(path.join(swap), "0");
        Ok(group)
    }

    /// Returns a command that joins the group, and then executes `command`.
    pub(super) fn wrap(&self, command: &Command) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"echo $$ > "$0" && exec "$@""#]);
        shell.arg(self.0.join("cgroup.procs"));
        shell.arg(command.get_program()).args(command.get_args());
        shell
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}
