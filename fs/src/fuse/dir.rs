//! Fills the replies to READDIR and READDIRPLUS.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use fuser::{FileHandle, INodeNo, ReplyDirectory, ReplyDirectoryPlus, Request};

use crate::fuse::convert::{caller_of, file_type};
use crate::fuse::{Fuse, reply};
use crate::vfs::listing::DirEntry;

impl Fuse {
    pub(super) fn list(
        &self,
        req: &Request,
        (ino, fh): (INodeNo, FileHandle),
        offset: u64,
        reply: ReplyDirectory,
    ) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let numbering = self.narrow.of(fh.0);
        let offset = numbering.position(offset);
        let work = async move {
            let (mut reply, mask) = (reply, vfs.nodes().mask);
            let mut sink = |entry: DirEntry<'_>| {
                let kind = file_type(entry.attr.kind);
                reply.add(
                    INodeNo(mask.toggle(entry.attr.ino)),
                    numbering.offset(entry.next),
                    kind,
                    OsStr::from_bytes(entry.name),
                )
            };
            match vfs.read_dir(&caller, fh.0, offset, false, &mut sink).await {
                Ok(()) => reply.ok(),
                Err(error) => reply::refuse("readdir", reply, &error),
            }
        };
        self.start(req, ("readdir", ino.0), work);
    }

    pub(super) fn list_plus(
        &self,
        req: &Request,
        (ino, fh): (INodeNo, FileHandle),
        offset: u64,
        reply: ReplyDirectoryPlus,
    ) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let numbering = self.narrow.of(fh.0);
        let offset = numbering.position(offset);
        let work = async move {
            let (mut reply, mask) = (reply, vfs.nodes().mask);
            let mut sink = |mut found: DirEntry<'_>| {
                found.attr.ino = mask.toggle(found.attr.ino);
                let next = numbering.offset(found.next);
                reply::add(&mut reply, &DirEntry { next, ..found })
            };
            match vfs.read_dir(&caller, fh.0, offset, true, &mut sink).await {
                Ok(()) => reply.ok(),
                Err(error) => reply::refuse("readdirplus", reply, &error),
            }
        };
        self.start(req, ("readdirplus", ino.0), work);
    }
}
