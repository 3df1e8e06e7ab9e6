//! Unmounts one filesystem, and leaves those that lie above or below it at the same path.

use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use ozone_disk::mount_table::{mounted_at, stacked_at};

use crate::mount::MountError;

/// Unmounts the filesystem with the number `device`. Succeeds if it is not at `path` any more. Blocks.
pub(super) fn unmount(path: &Path, device: &str, flags: MntFlags) -> Result<(), MountError> {
    let mut stack = stacked_at(path).unwrap_or_default();
    if let Some(top) = stack.pop().filter(|top| top.device != device) {
        if stack.iter().all(|mount| mount.device != device) {
            return Ok(());
        }
        return Err(MountError::Mounted {
            path: top.path,
            kind: top.kind,
        });
    }
    match umount2(path, flags) {
        // EINVAL and ENOENT: already unmounted.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(Errno::EBUSY) => Err(MountError::InUse(path.to_owned())),
        Err(Errno::EPERM) => umount_as_user(path, device, flags),
        Err(errno) => Err(refused(path, errno.desc())),
    }
}

/// Unmounts with `fusermount3`, as users other than root must.
fn umount_as_user(path: &Path, device: &str, flags: MntFlags) -> Result<(), MountError> {
    let mut command = std::process::Command::new("fusermount3");
    command.arg("-u");
    if flags.contains(MntFlags::MNT_DETACH) {
        command.arg("-z");
    }
    let output = command.arg("--").arg(path).output();
    let output = output.map_err(|error| refused(path, &format!("fusermount3: {error}")))?;
    let text = String::from_utf8_lossy(&output.stderr);
    let gone = || mounted_at(path).is_ok_and(|top| top.is_none_or(|top| top.device != device));
    match output.status.success() {
        true => Ok(()),
        // Already unmounted.
        false if gone() => Ok(()),
        false if text.contains("busy") => Err(MountError::InUse(path.to_owned())),
        false => Err(refused(path, text.trim())),
    }
}

fn refused(path: &Path, reason: &str) -> MountError {
    MountError::Unmount {
        path: path.to_owned(),
        reason: reason.to_owned(),
    }
}
