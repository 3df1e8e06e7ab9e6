//! The path at which an upgrade installs the next release of this program.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The running program, even if its file was replaced.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";

/// Returns the path by which this process was started. It keeps its symbolic links, because an upgrade may change one of
/// them. Must be called before that upgrade.
pub(crate) fn installed() -> PathBuf {
    known_as(OsStr::from_bytes(rustix::param::linux_execfn().to_bytes()).as_ref())
}

/// Returns `path` if it is a lasting name of this program, and otherwise the path of its file.
pub(crate) fn known_as(path: &Path) -> PathBuf {
    let file = std::env::current_exe().unwrap_or_else(|_| OWN_PROGRAM.into());
    std::path::absolute(path)
        .ok()
        .filter(|it| !it.starts_with("/proc") && !it.starts_with("/dev/fd"))
        .filter(|it| it.canonicalize().is_ok_and(|it| it == file))
        .unwrap_or(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_link_to_this_program_replaces_its_path() {
        let (dir, file) = (
            tempfile::tempdir().unwrap(),
            std::env::current_exe().unwrap(),
        );
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&file, &link).unwrap();
        assert_eq!(known_as(&link), link);
        for other in [OWN_PROGRAM, "/bin/sh", "/missing", ""] {
            assert_eq!(known_as(other.as_ref()), file, "{other}");
        }
    }
}
