//! The runbooks of `docs/operations/disaster-recovery.md`.

mod backups;
mod drill;
mod moves;
mod om_epochs;
mod quorum;
mod scm_epochs;

use std::path::Path;
use std::process::Command;

use ozone_tests::Daemons;

/// Makes the OM report its position now. SCM may otherwise lack the last second before a kill.
pub(crate) fn report_position(cluster: &Daemons) {
    cluster.ozone(&[
        "admin",
        "fsck",
        "--settle",
        "1s",
        "--accept-losses",
        "--dry-run",
    ]);
}

/// Copies the directory of a stopped server to `to`, which must not exist.
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-aT").args([from, to]).status();
    assert!(status.unwrap().success(), "cannot copy {}", from.display());
}

/// Replaces the directory of a stopped server with an earlier copy.
pub(crate) fn put_back(copy: &Path, dir: &Path) {
    std::fs::remove_dir_all(dir).unwrap();
    copy_dir(copy, dir);
}
