//! Validates mount points and sets their read-ahead window.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::errno::Errno;
use nix::libc;
use nix::mount::{MntFlags, umount2};
use nix::sys::statvfs::statvfs;

use crate::host::mount_table::{Mounted, mounted_at};
use crate::mount::MountError;

/// Validates a mount point and returns its absolute path.
pub(crate) fn check(path: &Path, nonempty: bool) -> Result<PathBuf, MountError> {
    let at = |reason: fn(PathBuf) -> MountError| reason(path.to_owned());
    let absolute = path
        .canonicalize()
        .map_err(|error| match error.raw_os_error() {
            Some(libc::ENOENT) => at(MountError::Missing),
            Some(libc::ENOTCONN | libc::ECONNABORTED) => at(MountError::Dead),
            Some(libc::ENOTDIR) => at(MountError::NotADirectory),
            _ => MountError::Unreadable {
                path: path.to_owned(),
                error,
            },
        })?;
    let unreadable = |error| MountError::Unreadable {
        path: path.to_owned(),
        error,
    };
    if let Some(mount) = mounted_at(&absolute).map_err(unreadable)? {
        if !is_dead(&absolute, &mount) {
            return Err(MountError::Mounted {
                path: absolute,
                kind: mount.kind,
            });
        }
        // Removes the stale mount that a killed process has left.
        umount2(&absolute, MntFlags::MNT_DETACH).map_err(|_| at(MountError::Dead))?;
        return check(&absolute, nonempty);
    }
    if !absolute.is_dir() {
        return Err(at(MountError::NotADirectory));
    }
    let mut entries = fs::read_dir(&absolute).map_err(unreadable)?;
    // A directory that holds only `lost+found` counts as empty.
    let found = entries.find_map(|entry| {
        entry
            .ok()
            .map(|e| e.file_name())
            .filter(|n| n != OsStr::new("lost+found"))
    });
    if let (Some(name), false) = (found, nonempty) {
        return Err(MountError::NotEmpty {
            path: absolute,
            name: String::from_utf8_lossy(name.as_bytes()).into_owned(),
        });
    }
    Ok(absolute)
}

/// Whether this is an Ozone mount whose process has died.
fn is_dead(path: &Path, mount: &Mounted) -> bool {
    if mount.kind != "fuse.ozone" {
        return false;
    }
    // statfs never comes from the kernel's cache. A request that a process takes while it exits fails with another
    // error.
    let mut errors = (0..3).map_while(|_| statvfs(path).err());
    errors.any(|errno| matches!(errno, Errno::ENOTCONN | Errno::ECONNABORTED))
}

/// Sets the kernel's read-ahead window for the mount at `path`.
pub(crate) fn set_read_ahead(path: &Path, bytes: usize) -> io::Result<()> {
    let mount = mounted_at(path)?.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
    fs::write(
        format!("/sys/class/bdi/{}/read_ahead_kb", mount.device),
        (bytes >> 10).to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_invalid_mount_point_has_its_own_error() {
        let dir = std::env::temp_dir().join(format!("ozone-mountpoint-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        assert!(matches!(
            check(&dir.join("no"), false),
            Err(MountError::Missing(_))
        ));
        assert_eq!(check(&dir, false).unwrap(), dir.canonicalize().unwrap());
        let file = dir.join("file");
        fs::write(&file, b"x").unwrap();
        assert!(matches!(
            check(&file, false),
            Err(MountError::NotADirectory(_))
        ));
        assert!(
            matches!(check(&dir, false), Err(MountError::NotEmpty { name, .. }) if name == "file")
        );
        assert!(check(&dir, true).is_ok());
        assert!(
            matches!(check(Path::new("/proc"), true), Err(MountError::Mounted { kind, .. }) if kind == "proc")
        );
        fs::remove_dir_all(&dir).unwrap();
    }
}
