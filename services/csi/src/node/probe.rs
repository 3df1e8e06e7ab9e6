//! Asks in another process whether a mount has a server.
//!
//! Once a server has read a request, not even SIGKILL ends the caller before the answer. A plugin that is killed with that
//! server would keep its lock, and only the next plugin can start a server that answers.

use std::io;
use std::path::Path;
use std::process::ExitCode;

use nix::errno::Errno;
use nix::sys::statvfs::statvfs;
use tokio::process::Command;

use super::kernel::blocking;
use crate::error::{CsiError, Result};

/// The command of `ozone` that calls [`run`].
pub const COMMAND: &str = "mount-probe";
/// Its exit code for a connection that has ended.
const DISCONNECTED: u8 = Errno::ENOTCONN as u8;

/// Waits for a reply of the mount at `path`. An error of the server counts as a reply.
pub async fn run(path: &Path) -> Result<ExitCode, CsiError> {
    blocking("probe", path, |path| match statvfs(path) {
        Err(Errno::ENOTCONN | Errno::ECONNABORTED) => Ok(DISCONNECTED.into()),
        _ => Ok(ExitCode::SUCCESS),
    })
    .await
}

/// Waits until a server answers for the mount at `path`. Returns false if its connection has ended.
pub(super) async fn await_server(program: &Path, path: &Path) -> Result<bool> {
    let failed = |error: io::Error| CsiError::system("probe", path, error);
    let mut probe = Command::new(program);
    probe.arg(COMMAND).arg(path).kill_on_drop(true);
    let status = probe.status().await.map_err(failed)?;
    if status.success() || status.code() == Some(DISCONNECTED.into()) {
        return Ok(status.success());
    }
    Err(failed(io::Error::other(status.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_probe_that_fails_proves_no_server() {
        let root = Path::new("/");
        assert!(await_server("true".as_ref(), root).await.unwrap());
        await_server("false".as_ref(), root).await.unwrap_err();
    }
}
