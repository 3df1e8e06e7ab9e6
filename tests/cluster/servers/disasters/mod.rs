//! The runbooks of `docs/operations/recovery.md`.

pub(crate) mod backups;

use std::path::Path;
use std::process::Command;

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
