//! Validates mount points and sets their read-ahead window.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::errno::Errno;
use nix::libc;
use nix::mount::MntFlags;
use nix::sys::statvfs::statvfs;
use ozone_disk::mount_table::mounted_at;

use crate::mount::MountError;
use crate::mount::unmount::unmount;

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
    match mounted_at(&absolute).map_err(unreadable)? {
        Some(mount) if mount.is_ozone() => {
            if !is_dead(&absolute) {
                return Err(MountError::Mounted {
                    path: absolute,
                    kind: mount.kind,
                });
            }
            // Removes the stale mount that a killed process has left.
            unmount(&absolute, &mount.device, MntFlags::MNT_DETACH)
                .map_err(|_| at(MountError::Dead))?;
            if mounted_at(&absolute)
                .map_err(unreadable)?
                .is_some_and(|top| top == mount)
            {
                return Err(at(MountError::Dead));
            }
            return check(&absolute, nonempty);
        }
        // A listing could trigger the automounter, which waits for this process.
        Some(mount) if mount.kind == "autofs" => return Ok(absolute),
        _ => {}
    }
    if !absolute.is_dir() {
        return Err(at(MountError::NotADirectory));
    }
    if nonempty {
        return Ok(absolute);
    }
    let mut entries = fs::read_dir(&absolute).map_err(unreadable)?;
    // A directory that holds only `lost+found` counts as empty.
    let found = entries.find_map(|entry| {
        entry
            .ok()
            .map(|e| e.file_name())
            .filter(|n| n != OsStr::new("lost+found"))
    });
    if let Some(name) = found {
        return Err(MountError::NotEmpty {
            path: absolute,
            name: String::from_utf8_lossy(name.as_bytes()).into_owned(),
        });
    }
    Ok(absolute)
}

/// Whether the process of the FUSE mount at `path` has died.
fn is_dead(path: &Path) -> bool {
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
        assert!(check(Path::new("/proc"), true).is_ok());
        assert!(matches!(
            check(Path::new("/proc"), false),
            Err(MountError::NotEmpty { .. })
        ));
        fs::remove_dir_all(&dir).unwrap();
    }
}
