//! The kernel's mount table. Paths in it need not be UTF-8.

use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use procfs::process::MountInfo;

/// The table of this process. Reading it touches none of the mounts.
pub const FILE: &str = "/proc/self/mountinfo";

/// A line of [`FILE`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mounted {
    /// `major:minor` of the filesystem.
    pub device: String,
    /// The mount point.
    pub path: PathBuf,
    /// False for a bind mount of an inner directory.
    pub is_whole: bool,
    /// The uid of the process of a FUSE filesystem.
    pub owner: Option<u32>,
    /// Filesystem type, such as `fuse.ozone` or `ext4`.
    pub kind: String,
    /// The device or dataset, such as `/dev/sda1` or `tank/data`.
    pub source: String,
    /// Whether the kernel checks permissions for a FUSE filesystem.
    pub default_permissions: bool,
    /// Whether all users may access a FUSE filesystem.
    pub allow_other: bool,
}

impl Mounted {
    /// Whether `ozone mount` serves it.
    pub fn is_ozone(&self) -> bool {
        self.kind == "fuse.ozone"
    }
}

/// Returns the topmost mount at `path`, if any.
pub fn mounted_at(path: &Path) -> io::Result<Option<Mounted>> {
    Ok(stacked_at(path)?.pop())
}

/// Returns the mounts at `path`, the topmost last.
pub fn stacked_at(path: &Path) -> io::Result<Vec<Mounted>> {
    let mut mounts = parse_table(&fs::read(FILE)?);
    mounts.retain(|mount| mount.path == path);
    Ok(mounts)
}

/// Returns a name for the free space that `path` draws on, which is unique on this host. The subvolumes of Btrfs and the
/// datasets of ZFS each have their own `device` in `stat`, but all report the free space of their pool. Blocks.
pub fn pool_of(path: &Path, device: u64) -> String {
    let pool = || {
        let table = parse_table(&fs::read(FILE).ok()?);
        shared_pool(&table, &path.canonicalize().ok()?)
    };
    pool().unwrap_or_else(|| format!("{device:x}"))
}

fn shared_pool(table: &[Mounted], path: &Path) -> Option<String> {
    let above = table.iter().filter(|it| path.starts_with(&it.path));
    let mount = above.max_by_key(|it| it.path.as_os_str().len())?;
    match &*mount.kind {
        // The table shows the device of the whole filesystem.
        "btrfs" => Some(format!("btrfs-{}", mount.device)),
        "zfs" => Some(format!("zfs-{}", mount.source.split('/').next()?)),
        _ => None,
    }
}

/// Returns the mounts in the content of [`FILE`].
pub fn parse_table(table: &[u8]) -> Vec<Mounted> {
    table.split(|b| *b == b'\n').filter_map(parse).collect()
}

fn parse(line: &[u8]) -> Option<Mounted> {
    // procfs takes only text. Latin-1 carries any bytes through it.
    let line: String = line.iter().copied().map(char::from).collect();
    let mount = MountInfo::from_line(&line).ok()?;
    let bytes = |text: &str| Vec::from_iter(text.chars().map(|c| c as u8));
    let owner = mount.super_options.get("user_id");
    Some(Mounted {
        owner: owner.and_then(|it| it.as_ref()?.parse().ok()),
        is_whole: mount.root == "/",
        default_permissions: mount.super_options.contains_key("default_permissions"),
        allow_other: mount.super_options.contains_key("allow_other"),
        source: mount.mount_source.unwrap_or_default(),
        device: mount.majmin,
        path: unescape(&bytes(mount.mount_point.to_str()?)),
        kind: String::from_utf8_lossy(&bytes(&mount.fs_type)).into_owned(),
    })
}

/// Decodes octal escapes such as `\040`.
fn unescape(field: &[u8]) -> PathBuf {
    let mut out = Vec::with_capacity(field.len());
    let mut rest = field;
    while let [first, tail @ ..] = rest {
        if let (b'\\', [a, b, c, after @ ..]) = (first, tail) {
            let digit = |d: &u8| u32::from(d.wrapping_sub(b'0'));
            out.push(u8::try_from(digit(a) * 64 + digit(b) * 8 + digit(c)).unwrap_or(b'?'));
            rest = after;
        } else {
            out.push(*first);
            rest = tail;
        }
    }
    PathBuf::from(std::ffi::OsString::from_vec(out))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_need_not_be_utf8() {
        let mount = parse(b"36 35 0:9 / /a\xff\xc3\xa0 rw - fuse.ozone  rw").unwrap();
        assert_eq!(mount.path.into_os_string().into_vec(), b"/a\xff\xc3\xa0");
    }

    #[test]
    fn subvolumes_and_datasets_share_their_pool() {
        let table = parse_table(
            b"20 1 0:30 /root / rw - btrfs /dev/sda2 rw\n\
              21 20 0:30 /srv /srv rw - btrfs /dev/sda2 rw\n\
              22 21 0:41 / /srv/a rw - zfs tank/a rw\n\
              23 21 0:42 / /srv/b rw - zfs tank/b rw\n\
              24 21 8:17 / /srv/c rw - xfs /dev/sdb1 rw",
        );
        for (path, pool) in [
            ("/home", Some("btrfs-0:30")),
            ("/srv/ab", Some("btrfs-0:30")),
            ("/srv/a/hdds", Some("zfs-tank")),
            ("/srv/b", Some("zfs-tank")),
            ("/srv/c/hdds", None),
        ] {
            let found = shared_pool(&table, Path::new(path));
            assert_eq!(found.as_deref(), pool, "{path}");
        }
    }

    #[test]
    fn mountinfo_lines_are_parsed() {
        let line = br"36 35 98:0 /mnt1 /mnt/my\040files\134x rw,noatime shared:1 master:2 - ext3 /dev/root rw";
        let mount = parse(line).unwrap();
        assert_eq!(mount.path, Path::new("/mnt/my files\\x"));
        assert_eq!(
            (mount.device.as_str(), mount.kind.as_str()),
            ("98:0", "ext3")
        );
        assert_eq!(parse(b"nonsense"), None);
    }
}
