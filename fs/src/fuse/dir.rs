//! Fills the replies to READDIR and READDIRPLUS.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use fuser::{Errno, FileHandle, INodeNo, ReplyDirectory, ReplyDirectoryPlus, Request};
use parking_lot::Mutex;

use crate::fuse::Fuse;
use crate::fuse::convert::{caller_of, file_type};
use crate::fuse::reply::{self, Grant, Grants, Refuse};
use crate::vfs::listing::DirEntry;

/// A reply that lists entries.
pub(super) trait Page: Refuse + Send + 'static {
    const OP: &'static str;
    /// Whether the entries have attributes, and count as lookups.
    const PLUS: bool;
    /// Returns true if the entry does not fit.
    fn push(&mut self, entry: &DirEntry<'_>) -> bool;
    fn send(self);
}

impl Page for ReplyDirectory {
    const OP: &'static str = "readdir";
    const PLUS: bool = false;

    fn push(&mut self, entry: &DirEntry<'_>) -> bool {
        let (kind, name) = (file_type(entry.attr.kind), OsStr::from_bytes(entry.name));
        self.add(INodeNo(entry.attr.ino), entry.next, kind, name)
    }

    fn send(self) {
        self.ok();
    }
}

impl Page for ReplyDirectoryPlus {
    const OP: &'static str = "readdirplus";
    const PLUS: bool = true;

    fn push(&mut self, entry: &DirEntry<'_>) -> bool {
        reply::add(self, entry)
    }

    fn send(self) {
        self.ok();
    }
}

/// A page that can be refused while the listing fills it.
struct Shared<P>(Arc<Mutex<Option<P>>>);

impl<P: Page> Refuse for Shared<P> {
    fn refuse(self, errno: Errno) {
        if let Some(page) = self.0.lock().take() {
            page.refuse(errno);
        }
    }
}

impl<P> Grants<Vec<u64>> for Shared<P> {
    fn grant(nodes: Vec<u64>) -> Grant {
        Grant::lookups(nodes)
    }
}

impl Fuse {
    pub(super) fn list<P: Page>(
        &self,
        req: &Request,
        (ino, fh): (INodeNo, FileHandle),
        offset: u64,
        reply: P,
    ) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let numbering = self.narrow.of(fh.0);
        let offset = numbering.position(offset);
        let page = Arc::new(Mutex::new(Some(reply)));
        let reply = Shared(page.clone());
        let work = async move {
            let offset = offset.ok_or(nix::errno::Errno::ESTALE)?;
            let (mut lookups, mask) = (Vec::new(), vfs.nodes().mask);
            let mut sink = |mut entry: DirEntry<'_>| {
                entry.attr.ino = mask.toggle(entry.attr.ino);
                entry.next = numbering.offset(entry.next);
                let is_full = page.lock().as_mut().is_none_or(|page| page.push(&entry));
                if P::PLUS && !is_full && !matches!(entry.name, b"." | b"..") {
                    lookups.push(entry.attr.ino);
                }
                is_full
            };
            let listed = vfs
                .read_dir(&caller, fh.0, offset, P::PLUS, &mut sink)
                .await;
            numbering.record(fh.0, vfs.ledger());
            listed.map(|()| lookups)
        };
        self.run(req, (P::OP, ino.0), reply, work, |reply, _| {
            if let Some(page) = reply.0.lock().take() {
                page.send();
            }
        });
    }
}
