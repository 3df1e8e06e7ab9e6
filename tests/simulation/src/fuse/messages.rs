//! The messages of `include/uapi/linux/fuse.h`, version 7.40.

use std::time::Duration;

use bytes::{Buf, Bytes};
use nix::unistd::{getegid, geteuid};

const HEADER_BYTES: usize = 40;
/// `ASYNC_READ`, `POSIX_LOCKS`, `EXPORT_SUPPORT`, `BIG_WRITES`, `DONT_MASK`, `FLOCK_LOCKS`, `DO_READDIRPLUS`,
/// `READDIRPLUS_AUTO`, `ASYNC_DIO`, `PARALLEL_DIROPS`, `POSIX_ACL`, `MAX_PAGES`, `CACHE_SYMLINKS`, `HANDLE_KILLPRIV_V2`,
/// `INIT_EXT`, `DIRECT_IO_ALLOW_MMAP` and `HAS_RESEND`.
const CAPABILITY_BITS: [u32; 17] = [
    0, 1, 4, 5, 6, 10, 13, 14, 15, 18, 20, 22, 23, 28, 30, 36, 39,
];
/// `FUSE_READ_LOCKOWNER` and `FUSE_WRITE_LOCKOWNER`, which mark direct I/O.
const HAS_OWNER: u32 = 2;
const FATTR_SIZE: u32 = 8;
const GETATTR_FH: u32 = 1;
pub(super) const FOPEN_DIRECT_IO: u32 = 1;
pub(super) const FOPEN_KEEP_CACHE: u32 = 2;
pub(super) const PAGE: u64 = 4096;
pub(super) const READ_AHEAD_PAGES: u64 = 32;

/// Concatenates integers of any widths.
macro_rules! fields {
    ($($field:expr),*) => { [$(&$field.to_ne_bytes()[..]),*].concat() };
}

/// An open file or directory, as requests name it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Handle {
    pub(super) number: u64,
    pub(super) flags: i32,
    /// The owner of POSIX locks.
    pub(super) owner: u64,
    /// Whether it bypasses the page cache.
    pub(super) is_direct: bool,
}

/// `fuse_lk_in`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lock {
    pub(super) kind: i32,
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) is_flock: bool,
    pub(super) waits: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Request<'a> {
    Init,
    Lookup(&'a str),
    /// With a count of lookups.
    Forget(u64),
    /// With the file of a read.
    GetAttr(Option<Handle>),
    /// To length 0.
    Truncate,
    Mkdir(&'a str),
    Unlink(&'a str),
    Rmdir(&'a str),
    /// The old name, the new directory, the new name, and the flags.
    Rename(&'a str, u64, &'a str, u32),
    /// The file and its new name.
    Link(u64, &'a str),
    /// With the flags of open(2).
    Create(&'a str, i32),
    Open(i32),
    /// With offset and length.
    Read(Handle, u64, u32),
    /// With offset, length, and the value of all bytes.
    Write(Handle, u64, u32, u8),
    Fsync(Handle),
    Flush(Handle),
    Release(Handle),
    SetLock(Handle, Lock),
    OpenDir,
    /// With the position.
    ReadDirPlus(Handle, u64),
    FsyncDir(Handle),
    ReleaseDir(Handle),
}

impl Request<'_> {
    pub(super) fn encode(self, unique: u64, thread: u32, node: u64) -> Vec<u8> {
        let (opcode, body) = self.body(thread);
        let length = (HEADER_BYTES + body.len()) as u32;
        let (uid, gid) = (geteuid().as_raw(), getegid().as_raw());
        [
            fields!(length, opcode, unique, node, uid, gid, thread, 0u32),
            body,
        ]
        .concat()
    }

    /// Returns the opcode too.
    fn body(self, thread: u32) -> (u32, Vec<u8>) {
        let named = |start: Vec<u8>, name: &str| [&start, name.as_bytes(), &[0]].concat();
        let padded = |mut start: Vec<u8>, length| {
            start.resize(length, 0);
            start
        };
        let transfer = |file: Handle, offset: u64, length: u32| {
            let (mode, owner) = match file.is_direct {
                true => (HAS_OWNER, file.owner),
                false => (0, 0),
            };
            fields!(file.number, offset, length, mode, owner, file.flags, 0u32)
        };
        match self {
            Self::Lookup(name) => (1, named(vec![], name)),
            Self::Forget(lookups) => (2, fields!(lookups)),
            Self::GetAttr(None) => (3, vec![0; 16]),
            Self::GetAttr(Some(file)) => (3, fields!(GETATTR_FH, 0u32, file.number)),
            Self::Truncate => (4, padded(fields!(FATTR_SIZE), 88)),
            Self::Mkdir(name) => (9, named(fields!(0o755u32, 0u32), name)),
            Self::Unlink(name) => (10, named(vec![], name)),
            Self::Rmdir(name) => (11, named(vec![], name)),
            Self::Link(file, name) => (13, named(fields!(file), name)),
            Self::Open(flags) => (14, fields!(flags, 0u32)),
            Self::Read(file, offset, length) => (15, transfer(file, offset, length)),
            Self::Write(file, offset, length, value) => (
                16,
                [transfer(file, offset, length), vec![value; length as usize]].concat(),
            ),
            Self::Release(file) => (18, padded(fields!(file.number, file.flags), 24)),
            Self::Fsync(file) => (20, fields!(file.number, 0u64)),
            Self::Flush(file) => (25, fields!(file.number, 0u64, file.owner)),
            Self::Init => {
                let flags: u64 = CAPABILITY_BITS.iter().map(|bit| 1 << bit).sum();
                let (low, high) = (flags as u32, (flags >> 32) as u32);
                let read_ahead = (READ_AHEAD_PAGES * PAGE) as u32;
                (26, padded(fields!(7u32, 40u32, read_ahead, low, high), 64))
            }
            Self::OpenDir => (27, vec![0; 8]),
            Self::ReleaseDir(dir) => (29, padded(fields!(dir.number), 24)),
            Self::FsyncDir(dir) => (30, fields!(dir.number, 0u64)),
            Self::SetLock(Handle { number, owner, .. }, lock) => {
                let Lock {
                    kind, first, last, ..
                } = lock;
                let flags = u32::from(lock.is_flock);
                let opcode = if lock.waits { 33 } else { 32 };
                (
                    opcode,
                    fields!(number, owner, first, last, kind, thread, flags, 0u32),
                )
            }
            Self::Create(name, flags) => {
                (35, named(fields!(flags, libc::S_IFREG | 0o644, 0u64), name))
            }
            Self::ReadDirPlus(dir, position) => (44, transfer(dir, position, PAGE as u32)),
            Self::Rename(old, dir, new, flags) => {
                (45, named(named(fields!(dir, flags, 0u32), old), new))
            }
        }
    }
}

/// A part of `fuse_attr`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Attr {
    pub(crate) ino: u64,
    pub(crate) size: u64,
    pub(crate) links: u32,
}

/// `fuse_attr_out`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AttrReply {
    pub(super) attr: Attr,
    pub(super) valid: Duration,
}

/// `fuse_entry_out`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Entry {
    /// 0 if the name does not exist.
    pub(super) node: u64,
    pub(super) valid: Duration,
    pub(super) attrs: AttrReply,
}

/// `fuse_direntplus`.
pub(super) struct Listed {
    pub(super) entry: Entry,
    pub(super) next: u64,
    pub(super) name: String,
}

impl Attr {
    fn decode(reply: &mut Bytes) -> Self {
        let mut attr = reply.split_to(88);
        let links = attr.slice(64..).get_u32_ne();
        let (ino, size) = (attr.get_u64_ne(), attr.get_u64_ne());
        Self { ino, size, links }
    }
}

impl AttrReply {
    pub(super) fn decode(reply: &mut Bytes) -> Self {
        let valid = Duration::new(reply.get_u64_ne(), reply.get_u32_ne());
        reply.advance(4);
        let attr = Attr::decode(reply);
        Self { attr, valid }
    }
}

impl Entry {
    pub(super) fn decode(reply: &mut Bytes) -> Self {
        let [node, _generation, name_seconds, attr_seconds] = [(); 4].map(|()| reply.get_u64_ne());
        let valid = Duration::new(name_seconds, reply.get_u32_ne());
        let attrs = AttrReply {
            valid: Duration::new(attr_seconds, reply.get_u32_ne()),
            attr: Attr::decode(reply),
        };
        Self { node, valid, attrs }
    }
}

impl Listed {
    pub(super) fn decode(reply: &mut Bytes) -> Self {
        let entry = Entry::decode(reply);
        let (_ino, next) = (reply.get_u64_ne(), reply.get_u64_ne());
        let (length, _kind) = (reply.get_u32_ne() as usize, reply.get_u32_ne());
        let name = String::from_utf8_lossy(&reply[..length]).into_owned();
        reply.advance(length.next_multiple_of(8));
        Self { entry, next, name }
    }
}
