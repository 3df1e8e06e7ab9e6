//! `mount -o remount`: changes the flags that the kernel enforces for a running mount.

use std::fs::File;
use std::io;
use std::path::Path;

use nix::mount::MsFlags;
use nix::sys::statvfs::{FsFlags, statvfs};
use ozone_disk::mount_table::mounted_at;

use crate::fuse::handover::{RELOAD_XATTR, RESTRICTIONS_XATTR};
use crate::mount::MountError;
use crate::mount::options::MountOptions;

/// Applies `ro`, `noexec`, `nosuid` and `nodev` or their opposites from `list` to the mount at `path`, and commits its buffered
/// changes. All other options keep their values; `sync`, `rights=om`, `snapshots=ro`, `subdir` and `noallow_other` are refused
/// unless they are in effect. Then asks the mount's guard for a new server, and does not wait for it. Blocks.
///
/// `base` is the path in the source of the mount, to which `subdir` is relative.
pub fn remount(path: &Path, base: &str, list: &str) -> Result<(), MountError> {
    let failed = |error: io::Error| MountError::Kernel {
        path: path.to_owned(),
        error,
    };
    let mounted = path
        .canonicalize()
        .and_then(|path| mounted_at(&path))
        .map_err(failed)?;
    let Some(mounted) = mounted.filter(|mount| mount.is_ozone()) else {
        return Err(MountError::NotMounted(path.to_owned()));
    };
    let stat = statvfs(path).map_err(|errno| failed(errno.into()))?;
    let (is_sync, asks_om) = (
        stat.flags().contains(FsFlags::ST_SYNCHRONOUS),
        !mounted.default_permissions,
    );
    // mount(8) omits `suid` and `dev`, which are its defaults but not those of this filesystem.
    let mut options = MountOptions {
        nosuid: stat.flags().contains(FsFlags::ST_NOSUID),
        nodev: stat.flags().contains(FsFlags::ST_NODEV),
        ..MountOptions::default()
    };
    options.apply(list)?;
    let running = read_restrictions(path).map_err(failed)?;
    let wanted = names(base).chain(names(&options.subdir));
    let has_subdir = options.subdir.is_empty() || wanted.eq(names(&running.subdir));
    for (option, is_new) in [
        ("subdir", !has_subdir),
        (
            "snapshots=ro",
            options.read_only_snapshots && !running.read_only_snapshots,
        ),
        ("sync", options.sync && !is_sync),
        ("rights=om", options.asks_om && !asks_om),
        ("noallow_other", !options.allow_other && mounted.allow_other),
    ] {
        if is_new {
            return Err(MountError::Option {
                option: option.to_owned(),
                expected: "a new mount instead of a remount",
            });
        }
    }
    let mut flags = MsFlags::MS_REMOUNT;
    flags.set(MsFlags::MS_RDONLY, options.read_only);
    flags.set(MsFlags::MS_NOEXEC, options.noexec);
    flags.set(MsFlags::MS_NOSUID, options.nosuid);
    flags.set(MsFlags::MS_NODEV, options.nodev || asks_om);
    flags.set(MsFlags::MS_SYNCHRONOUS, is_sync);
    let none = None::<&str>;
    nix::mount::mount(none, path, none, flags, none).map_err(|errno| failed(errno.into()))?;
    File::open(path)
        .and_then(|root| root.sync_all())
        .map_err(failed)?;
    rustix::fs::getxattr(path, RELOAD_XATTR, &mut [0_u8; 1][..])
        .map_err(|errno| failed(errno.into()))?;
    Ok(())
}

fn names(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !matches!(*name, "" | "."))
}

/// Returns the value of [`RESTRICTIONS_XATTR`]. The path comes last, because it may have commas.
pub(super) fn unlisted_restrictions(options: &MountOptions) -> String {
    let snapshots = if options.read_only_snapshots {
        "ro"
    } else {
        "rw"
    };
    format!("snapshots={snapshots},subdir={}", options.subdir)
}

fn read_restrictions(path: &Path) -> io::Result<MountOptions> {
    let mut value = vec![0; 64 << 10];
    let length = rustix::fs::getxattr(path, RESTRICTIONS_XATTR, &mut value[..])?;
    let text = String::from_utf8_lossy(&value[..length]);
    let (list, subdir) = text
        .split_once(",subdir=")
        .ok_or(io::ErrorKind::InvalidData)?;
    let mut options = MountOptions {
        subdir: subdir.to_owned(),
        ..MountOptions::default()
    };
    options.apply(list).map_err(io::Error::other)?;
    Ok(options)
}
