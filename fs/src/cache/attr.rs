//! Inode attributes, as stat(2) reports them.

use std::time::Duration;

use crate::wire::{InodeKind, InodeRow};

/// Unit of `st_blocks`, bytes.
const SECTOR: u64 = 512;

/// Attributes of an inode. Times are nanoseconds since 1970, negative before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attr {
    /// Inode number.
    pub(crate) ino: u64,
    /// Tells the files apart that mounts have given this inode number. Is 0 for an object id.
    pub(crate) generation: u32,
    /// Separates the successive live directories of one path in an object store, which can have one number. Otherwise 0.
    pub(crate) identity: u32,
    /// File type.
    pub(crate) kind: InodeKind,
    /// Permission bits with suid, sgid and sticky.
    pub mode: u32,
    /// Number of hard links.
    pub(crate) nlink: u32,
    /// Owner.
    pub(crate) uid: u32,
    /// Group.
    pub(crate) gid: u32,
    /// Device number of a device file.
    pub(crate) rdev: u32,
    /// Size in bytes.
    pub(crate) size: u64,
    /// Allocated space, in units of 512 bytes.
    pub(crate) blocks: u64,
    /// Last access.
    pub(crate) atime_ns: i64,
    /// Last change of content.
    pub(crate) mtime_ns: i64,
    /// Last change of content or metadata.
    pub(crate) ctime_ns: i64,
    /// Creation.
    pub(crate) btime_ns: i64,
}

/// Attributes, and how long the kernel may cache them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AttrReply {
    /// The attributes.
    pub(crate) attr: Attr,
    /// How long the kernel may cache them.
    pub(crate) valid: Duration,
    /// How long the kernel may cache the name that they were requested by.
    pub(crate) entry_valid: Duration,
}

impl AttrReply {
    /// Uses the same validity for the attributes and the name.
    pub(crate) fn new(attr: Attr, valid: Duration) -> Self {
        Self {
            attr,
            valid,
            entry_valid: valid,
        }
    }
}

/// Timestamps of uncommitted writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WrittenAt {
    /// The time of the last write, unless an application has set the modification time since.
    pub(crate) mtime_ns: u64,
    /// The time of the last write.
    pub(crate) ctime_ns: u64,
}

impl Attr {
    /// Returns the attributes stored in `row`.
    pub(crate) fn of(ino: u64, row: &InodeRow) -> Self {
        Self {
            ino,
            generation: 0,
            identity: 0,
            kind: row.kind(),
            mode: row.mode,
            nlink: row.nlink,
            uid: row.uid,
            gid: row.gid,
            rdev: row.rdev,
            size: row.size,
            blocks: row.allocated.max(row.preallocated).div_ceil(SECTOR),
            atime_ns: signed(row.atime_ns),
            mtime_ns: signed(row.mtime_ns),
            ctime_ns: signed(row.ctime_ns),
            btime_ns: signed(row.btime_ns),
        }
    }

    /// Accounts for uncommitted writes that end at offset `end` and allocate up to `bytes` more.
    pub(crate) fn grow(&mut self, end: u64, times: Option<WrittenAt>, bytes: u64) {
        self.size = self.size.max(end);
        let Some(times) = times else {
            return;
        };
        self.mtime_ns = signed(times.mtime_ns);
        self.ctime_ns = self.ctime_ns.max(signed(times.ctime_ns));
        let max_blocks = self.size.div_ceil(SECTOR).max(self.blocks);
        self.blocks = (self.blocks + bytes.div_ceil(SECTOR)).min(max_blocks);
    }
}

/// Rows hold times as two's complement, so that years before 1970 fit.
fn signed(ns: u64) -> i64 {
    ns.cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncommitted_writes_show_in_size_and_times() {
        let row = InodeRow {
            size: 10,
            allocated: 10,
            mtime_ns: 5,
            ctime_ns: 9,
            ..Default::default()
        };
        let mut attr = Attr::of(3, &row);
        attr.grow(0, None, 0);
        assert_eq!((attr.size, attr.mtime_ns, attr.blocks), (10, 5, 1));
        let times = WrittenAt {
            mtime_ns: 8,
            ctime_ns: 8,
        };
        attr.grow(2000, Some(times), 1990);
        assert_eq!(
            (attr.size, attr.mtime_ns, attr.ctime_ns, attr.blocks),
            (2000, 8, 9, 4)
        );
    }

    #[test]
    fn times_before_1970_are_negative() {
        let row = InodeRow {
            mtime_ns: (-1i64).cast_unsigned(),
            ..Default::default()
        };
        assert_eq!(Attr::of(3, &row).mtime_ns, -1);
    }
}
