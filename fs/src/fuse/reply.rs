//! Encodes replies to the kernel.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use fuser::{
    Errno, FileHandle, FopenFlags, Generation, ReplyAttr, ReplyCopyFileRange, ReplyCreate,
    ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyLock, ReplyLseek,
    ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, StatxAttr,
};
use nix::libc;

use crate::cache::attr::{Attr, AttrReply};
use crate::cache::handles::open::Opened;
use crate::errno::FsError;
use crate::fuse::convert::{file_attr, negative_attr};
use crate::kernel::entries::LookupReply;
use crate::vfs::listing::DirEntry;
use crate::vfs::router::is_persistent;
use crate::vfs::statfs::{BLOCK, StatFs};

/// Maximum name length that statfs(2) reports, in bytes.
const NAME_MAX: u32 = 255;

/// The generation in file handles. Object ids are never reused and need none. Other numbers may mean another file in
/// the next mount or after their reuse, and the kernel must then refuse the handle.
fn generation(attr: &Attr) -> Generation {
    let ino = crate::cache::alias::inode_of(attr.ino);
    Generation(if is_persistent(ino) {
        attr.identity.into()
    } else {
        attr.generation.into()
    })
}

/// A reply that can carry an errno.
pub(super) trait Refuse {
    fn refuse(self, errno: Errno);
}

macro_rules! refuse {
    ($($reply:ty),* $(,)?) => {
        $(impl Refuse for $reply {
            fn refuse(self, errno: Errno) {
                self.error(errno);
            }
        })*
    };
}

refuse!(
    ReplyAttr,
    ReplyCopyFileRange,
    ReplyCreate,
    ReplyData,
    ReplyDirectory,
    ReplyDirectoryPlus,
    ReplyEmpty,
    ReplyEntry,
    ReplyLock,
    ReplyLseek,
    ReplyOpen,
    ReplyStatfs,
    ReplyStatx,
    ReplyWrite,
    ReplyXattr,
);

/// The references that a reply passes to the kernel, which later returns them.
#[derive(Default)]
pub(super) struct Grant {
    /// Nodes, each with one lookup.
    pub(super) lookups: Vec<u64>,
    /// The handle of a file.
    pub(super) file: Option<u64>,
    /// The handle of a directory.
    pub(super) dir: Option<u64>,
}

impl Grant {
    pub(super) fn lookups(lookups: Vec<u64>) -> Self {
        Self {
            lookups,
            ..Self::default()
        }
    }
}

/// A reply with the result `T`.
pub(super) trait Grants<T> {
    fn grant(_: T) -> Grant {
        Grant::default()
    }

    /// Returns the handle among them.
    fn handle(_: &T) -> Option<u64> {
        None
    }
}

impl<T> Grants<T> for ReplyAttr {}
impl<T> Grants<T> for ReplyCopyFileRange {}
impl<T> Grants<T> for ReplyData {}
impl<T> Grants<T> for ReplyEmpty {}
impl<T> Grants<T> for ReplyLock {}
impl<T> Grants<T> for ReplyLseek {}
impl<T> Grants<T> for ReplyStatfs {}
impl<T> Grants<T> for ReplyStatx {}
impl<T> Grants<T> for ReplyWrite {}
impl<T> Grants<T> for ReplyXattr {}

impl Grants<AttrReply> for ReplyEntry {
    fn grant(attrs: AttrReply) -> Grant {
        Grant::lookups(vec![attrs.attr.ino])
    }
}

impl Grants<LookupReply> for ReplyEntry {
    fn grant(found: LookupReply) -> Grant {
        match found {
            LookupReply::Inode(attrs) => Grant::lookups(vec![attrs.attr.ino]),
            LookupReply::Absent(_) => Grant::default(),
        }
    }
}

impl Grants<(AttrReply, Opened)> for ReplyCreate {
    fn handle((_, opened): &(AttrReply, Opened)) -> Option<u64> {
        Some(opened.handle)
    }

    fn grant((attrs, opened): (AttrReply, Opened)) -> Grant {
        Grant {
            file: Some(opened.handle),
            ..Grant::lookups(vec![attrs.attr.ino])
        }
    }
}

impl Grants<Opened> for ReplyOpen {
    fn handle(opened: &Opened) -> Option<u64> {
        Some(opened.handle)
    }

    fn grant(opened: Opened) -> Grant {
        Grant {
            file: Some(opened.handle),
            ..Grant::default()
        }
    }
}

impl Grants<u64> for ReplyOpen {
    fn handle(handle: &u64) -> Option<u64> {
        Some(*handle)
    }

    fn grant(handle: u64) -> Grant {
        Grant {
            dir: Some(handle),
            ..Grant::default()
        }
    }
}

/// Replies with the errno of `error`. Logs errors that the application cannot have caused.
pub(super) fn refuse<R: Refuse>(op: &'static str, reply: R, error: &FsError) {
    let is_for_owners = matches!(op, "setattr" | "setxattr" | "removexattr");
    let errno = match error.is_missing_right() && !is_for_owners {
        true => libc::EACCES,
        false => error.errno(),
    };
    if matches!(errno, libc::EIO | libc::ETIMEDOUT | libc::EPROTO) {
        tracing::warn!(op, %error, "request failed with an I/O error");
    }
    // The application sees only EINVAL. The log shows which naming rule was violated.
    if let (libc::EINVAL, FsError::Client(error)) = (errno, error) {
        tracing::info!(op, %error, "refused as invalid");
    }
    // A bucket that looks empty can still have recoverable files or unfinished uploads.
    if let FsError::Client(error) = error
        && error.om_status() == Some(ozone_client::wire::om::Status::BucketNotEmpty)
    {
        tracing::warn!(op, %error, "the bucket stays");
    }
    reply.refuse(Errno::from_i32(errno));
}

pub(super) fn lookup(reply: ReplyEntry, result: LookupReply) {
    match result {
        LookupReply::Inode(attrs) => entry(reply, attrs),
        LookupReply::Absent(valid) if valid.is_zero() => reply.error(Errno::ENOENT),
        // Node id 0 is a negative entry that the kernel may cache.
        LookupReply::Absent(valid) => reply.entry(&valid, &negative_attr(), Generation(0)),
    }
}

pub(super) fn entry(reply: ReplyEntry, attrs: AttrReply) {
    reply.entry_with_ttls(
        &attrs.valid,
        &attrs.entry_valid,
        &file_attr(&attrs.attr),
        generation(&attrs.attr),
    );
}

pub(super) fn attr(reply: ReplyAttr, attrs: AttrReply) {
    reply.attr(&attrs.valid, &file_attr(&attrs.attr));
}

/// Always includes the birth time: without it, the kernel would repeat the request for every statx(2).
pub(super) fn statx(reply: ReplyStatx, attrs: AttrReply) {
    let attr = file_attr(&attrs.attr);
    let btime = Some(attr.crtime);
    reply.statx(
        &attrs.valid,
        &StatxAttr {
            btime,
            ..attr.into()
        },
    );
}

pub(super) fn opened(reply: ReplyOpen, opened: Opened) {
    reply.opened(FileHandle(opened.handle), fopen(&opened));
}

pub(super) fn created(reply: ReplyCreate, (attrs, opened): (AttrReply, Opened)) {
    reply.created_with_ttls(
        &attrs.valid,
        &attrs.entry_valid,
        &file_attr(&attrs.attr),
        generation(&attrs.attr),
        FileHandle(opened.handle),
        fopen(&opened),
    );
}

/// Adds an entry to a listing. Returns true if it does not fit.
pub(super) fn add(reply: &mut ReplyDirectoryPlus, entry: &DirEntry<'_>) -> bool {
    let name = OsStr::from_bytes(entry.name);
    let attr = file_attr(&entry.attr);
    reply.add(
        entry.next,
        name,
        &entry.valid,
        &attr,
        generation(&entry.attr),
    )
}

/// Returns the reply function for a buffer of `size` bytes. A size of 0 requests only the length.
pub(super) fn xattr(size: u32) -> impl FnOnce(ReplyXattr, Bytes) + Send {
    move |reply, data| match u32::try_from(data.len()) {
        Ok(length) if size == 0 => reply.size(length),
        Ok(length) if length <= size => reply.data(&data),
        _ => reply.error(Errno::ERANGE),
    }
}

fn fopen(opened: &Opened) -> FopenFlags {
    let mut flags = FopenFlags::empty();
    flags.set(FopenFlags::FOPEN_KEEP_CACHE, opened.keep_cache);
    flags.set(FopenFlags::FOPEN_DIRECT_IO, opened.direct);
    flags
}

pub(super) fn done(reply: ReplyEmpty, (): ()) {
    reply.ok();
}

pub(super) fn statfs(reply: ReplyStatfs, stat: StatFs) {
    reply.statfs(
        stat.blocks,
        stat.free,
        stat.available,
        stat.files,
        stat.files_free,
        BLOCK,
        NAME_MAX,
        BLOCK,
    );
}
