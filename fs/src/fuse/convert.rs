//! Conversions between FUSE types and those of the filesystem.

use std::ffi::OsStr;
use std::num::NonZeroU32;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use fuser::{FileAttr, FileType, INodeNo, Mode, RenameFlags, Request, TimeOrNow};
use nix::errno::Errno;

use crate::cache::attr::Attr;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::vfs::arguments::{NewNode, Target, Time};
use crate::wire::InodeKind;

/// Preferred I/O size (`st_blksize`), in bytes.
const IO_SIZE: u32 = 128 << 10;
/// `FUSE_INVALID_UIDGID`: the id of a caller that the kernel cannot map.
const NO_ID: u32 = u32::MAX;

pub(super) fn caller_of(req: &Request) -> Caller {
    Caller {
        uid: req.uid().unwrap_or(NO_ID),
        gid: req.gid().unwrap_or(NO_ID),
        pid: NonZeroU32::new(req.pid()),
        is_guarded: false,
    }
}

pub(super) fn owned(name: &OsStr) -> Bytes {
    Bytes::copy_from_slice(name.as_bytes())
}

/// Returns how a rename treats an existing target; `None` for invalid flags.
pub(super) fn rename_target(flags: RenameFlags) -> Option<Target> {
    match flags - RenameFlags::RENAME_WHITEOUT {
        rest if rest.is_empty() => Some(Target::Replace),
        RenameFlags::RENAME_NOREPLACE => Some(Target::NoReplace),
        RenameFlags::RENAME_EXCHANGE => Some(Target::Exchange),
        _ => None,
    }
}

pub(super) fn file_type(kind: InodeKind) -> FileType {
    match kind {
        InodeKind::Directory => FileType::Directory,
        InodeKind::Symlink => FileType::Symlink,
        InodeKind::Fifo => FileType::NamedPipe,
        InodeKind::CharDevice => FileType::CharDevice,
        InodeKind::BlockDevice => FileType::BlockDevice,
        InodeKind::Socket => FileType::Socket,
        InodeKind::File | InodeKind::HardLink | InodeKind::Unknown => FileType::RegularFile,
    }
}

pub(super) fn bits(mode: Mode) -> u32 {
    mode.bits().into()
}

/// Decodes the arguments of mknod(2). Fails with EINVAL for a file type that it cannot create.
pub(super) fn node_of(kind: FileType, mode: u32, rdev: u32) -> Result<NewNode> {
    let kind = match kind {
        FileType::RegularFile => InodeKind::File,
        FileType::NamedPipe => InodeKind::Fifo,
        FileType::Socket => InodeKind::Socket,
        FileType::CharDevice => InodeKind::CharDevice,
        FileType::BlockDevice => InodeKind::BlockDevice,
        FileType::Directory | FileType::Symlink => return Err(Errno::EINVAL.into()),
    };
    let device = matches!(kind, InodeKind::CharDevice | InodeKind::BlockDevice);
    Ok(NewNode {
        rdev: if device { rdev } else { 0 },
        ..NewNode::of(kind, mode)
    })
}

pub(super) fn file_attr(attr: &Attr) -> FileAttr {
    FileAttr {
        ino: INodeNo(attr.ino),
        size: attr.size,
        blocks: attr.blocks,
        atime: system_time(attr.atime_ns),
        mtime: system_time(attr.mtime_ns),
        ctime: system_time(attr.ctime_ns),
        crtime: system_time(attr.btime_ns),
        kind: file_type(attr.kind),
        perm: u16::try_from(attr.mode & 0o7777).unwrap_or_default(),
        nlink: attr.nlink,
        uid: attr.uid,
        gid: attr.gid,
        rdev: attr.rdev,
        blksize: IO_SIZE,
        flags: 0,
    }
}

/// Returns the placeholder attributes of a negative entry.
pub(super) fn negative_attr() -> FileAttr {
    FileAttr {
        ino: INodeNo(0),
        ..file_attr(&Attr::of(0, &crate::wire::InodeRow::default()))
    }
}

fn system_time(ns: i64) -> SystemTime {
    let distance = Duration::from_nanos(ns.unsigned_abs());
    if ns < 0 {
        UNIX_EPOCH - distance
    } else {
        UNIX_EPOCH + distance
    }
}

pub(super) fn time(time: TimeOrNow) -> Time {
    match time {
        TimeOrNow::Now => Time::Now,
        TimeOrNow::SpecificTime(at) => Time::At(nanoseconds(at)),
    }
}

/// Nanoseconds since 1970, clamped to the range of the result.
fn nanoseconds(at: SystemTime) -> i64 {
    match at.duration_since(UNIX_EPOCH) {
        Ok(after) => i64::try_from(after.as_nanos()).unwrap_or(i64::MAX),
        Err(before) => i64::try_from(before.duration().as_nanos()).map_or(i64::MIN, |ns| -ns),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_keep_nanosecond_precision() {
        let ns = 1_700_000_000_123_456_789;
        assert_eq!(nanoseconds(system_time(ns)), ns);
        assert_eq!(system_time(-1), UNIX_EPOCH - Duration::from_nanos(1));
        assert_eq!(
            nanoseconds(UNIX_EPOCH - Duration::from_secs(10)),
            -10_000_000_000
        );
        let at = UNIX_EPOCH - Duration::from_millis(1200);
        assert_eq!(nanoseconds(at), -1_200_000_000);
    }

    #[test]
    fn mknod_decodes_type_mode_and_device() {
        let created = |kind, mode| {
            let node = node_of(kind, mode, 7).unwrap();
            (node.kind, node.mode, node.rdev)
        };
        assert_eq!(
            created(FileType::CharDevice, 0o600),
            (InodeKind::CharDevice, 0o600, 7)
        );
        assert_eq!(
            created(FileType::NamedPipe, 0o4644),
            (InodeKind::Fifo, 0o4644, 0)
        );
        assert_eq!(created(FileType::RegularFile, 0o644).0, InodeKind::File);
        let refused = node_of(FileType::Directory, 0, 0);
        assert!(refused.unwrap_err().is(Errno::EINVAL));
    }
}
