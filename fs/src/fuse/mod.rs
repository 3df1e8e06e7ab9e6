//! The FUSE adapter: decodes each kernel request, calls the `Vfs` and replies. It contains no filesystem logic.

mod abandoned;
pub(crate) mod busy_poll;
mod call;
mod convert;
mod dir;
pub(crate) mod feed;
mod gate;
pub(crate) mod handover;
pub(crate) mod init;
mod interrupts;
pub(crate) mod kernel;
mod locks;
mod narrow_positions;
pub(crate) mod notify_threads;
mod old_kernel;
mod page_reads;
mod read_buffer;
mod reply;
mod start;
mod write;

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fuser::{
    CopyFileRangeFlags, Errno, FallocateFlags, FileHandle, FileType, Filesystem, FopenFlags,
    INodeNo, IoctlFlags, KernelConfig, LockOwner, LockType, Mode, OpenFlags, Owner, RenameFlags,
    ReplyAttr, ReplyCopyFileRange, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus,
    ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyWrite,
    ReplyXattr, Request, SecurityContext, SetAttr, Whence, WriteFlags, XattrFlags,
};
use tokio::runtime::Handle;

use crate::counts;
use crate::fuse::busy_poll::BusyPoll;
use crate::fuse::call::Call;
use crate::fuse::convert::{bits, caller_of, node_of, owned, rename_target, time};
use crate::fuse::handover::Handover;
use crate::fuse::narrow_positions::NarrowPositions;
use crate::fuse::reply::{done, xattr};
use crate::host::processes::is_32_bit;
use crate::profile::recording::{Profiler, note_bytes};
use crate::vfs::arguments::{Changes, FileRange, Name, NewNode, Seek};
use crate::vfs::epoch::CurrentVfs;
use crate::wire::{InodeKind, XAttr};

/// Serves the [`CurrentVfs`] to the kernel.
pub(crate) struct Fuse {
    pub(crate) profiler: Arc<Profiler>,
    vfs: Arc<CurrentVfs>,
    runtime: Handle,
    narrow: Arc<NarrowPositions>,
    waits: Arc<start::Waits>,
    busy_poll: Arc<BusyPoll>,
    handover: Arc<Handover>,
}

impl Fuse {
    /// Must be called within the runtime that is to run the requests.
    pub(crate) fn new(
        vfs: Arc<CurrentVfs>,
        busy_poll: Arc<BusyPoll>,
        restrictions: String,
    ) -> Self {
        let narrow = Arc::new(NarrowPositions::restore(vfs.get().ledger()));
        let handover = Arc::new(Handover::new(restrictions));
        Self {
            vfs,
            busy_poll,
            runtime: Handle::current(),
            narrow,
            waits: Arc::new(start::Waits::new(handover.gate.interrupts.clone())),
            profiler: Arc::default(),
            handover,
        }
    }

    pub(crate) fn handover(&self) -> Arc<Handover> {
        self.handover.clone()
    }
}

impl Filesystem for Fuse {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let vfs = self.vfs.get();
        let protocol = init::Protocol::of(config);
        self.handover.begin(vfs.ledger(), protocol);
        init::negotiate(&vfs, config)
    }

    fn lookup(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        let work = async move { vfs.lookup_node(&caller, parent.0, &name).await };
        self.run(req, ("lookup", parent.0), reply, work, reply::lookup);
    }

    fn forget(&self, req: &Request, ino: INodeNo, nlookup: u64) {
        match ino.0 {
            0 => self.handover.buffers.prepare(req),
            node => self.run_forget(node, nlookup),
        }
    }

    fn getattr(&self, req: &Request, ino: INodeNo, fh: Option<FileHandle>, reply: ReplyAttr) {
        let vfs = self.vfs.get();
        let work = async move {
            // Only reads and seeks name a handle.
            match fh {
                Some(handle) => vfs.attributes_for_read(ino.0, handle.0).await,
                None => vfs.attributes_of(ino.0, |ino| vfs.stat(ino)).await,
            }
        };
        self.run(req, ("getattr", ino.0), reply, work, reply::attr);
    }

    fn statx(
        &self,
        req: &Request,
        ino: INodeNo,
        _: Option<FileHandle>,
        _: fuser::StatxMask,
        reply: fuser::ReplyStatx,
    ) {
        if old_kernel::is_imitated() {
            return reply.error(Errno::ENOSYS);
        }
        let vfs = self.vfs.get();
        let work = async move { vfs.attributes_of(ino.0, |ino| vfs.stat(ino)).await };
        self.run(req, ("statx", ino.0), reply, work, reply::statx);
    }

    fn setattr(
        &self,
        req: &Request,
        ino: INodeNo,
        asked: SetAttr,
        handle: Option<FileHandle>,
        kill_privileges: bool,
        reply: ReplyAttr,
    ) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let changes = Changes {
            mode: asked.mode.map(bits),
            uid: asked.uid,
            gid: asked.gid,
            size: asked.size,
            handle: asked.size.and(handle).map(|it| it.0),
            atime: asked.atime.map(time),
            mtime: asked.mtime.map(time),
            kill_privileges,
        };
        let work = async move {
            vfs.attributes_of(ino.0, |ino| vfs.set_attr(&caller, ino, changes))
                .await
        };
        self.run(req, ("setattr", ino.0), reply, work, reply::attr);
    }

    fn readlink(&self, req: &Request, ino: INodeNo, reply: ReplyData) {
        let vfs = self.vfs.get();
        let work = async move { vfs.read_link(vfs.ino(ino.0)).await };
        self.run(req, ("readlink", ino.0), reply, work, |reply, target| {
            reply.data(&target)
        });
    }

    fn mknod(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        umask: Mode,
        rdev: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        let work = async move {
            let node = node_of(kind, bits(mode), rdev)?.with_umask(bits(umask));
            vfs.create_node(&caller, vfs.ino(parent.0), &name, node)
                .await
                .map(|attrs| vfs.masked(attrs))
        };
        self.run(req, ("mknod", parent.0), reply, work, reply::entry);
    }

    fn mkdir(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        let node = NewNode::of(InodeKind::Directory, bits(mode)).with_umask(bits(umask));
        let work = async move {
            vfs.create_node(&caller, vfs.ino(parent.0), &name, node)
                .await
                .map(|attrs| vfs.masked(attrs))
        };
        self.run(req, ("mkdir", parent.0), reply, work, reply::entry);
    }

    fn unlink(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        let work = async move { vfs.unlink(&caller, vfs.ino(parent.0), &name).await };
        self.run(req, ("unlink", parent.0), reply, work, done);
    }

    fn rmdir(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        let work = async move { vfs.rmdir(&caller, vfs.ino(parent.0), &name).await };
        self.run(req, ("rmdir", parent.0), reply, work, done);
    }

    fn symlink(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        let node = NewNode {
            target: owned(target.as_os_str()),
            ..NewNode::of(InodeKind::Symlink, 0o777)
        };
        let work = async move {
            vfs.create_node(&caller, vfs.ino(parent.0), &name, node)
                .await
                .map(|attrs| vfs.masked(attrs))
        };
        self.run(req, ("symlink", parent.0), reply, work, reply::entry);
    }

    fn rename(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let whiteout = flags.contains(RenameFlags::RENAME_WHITEOUT);
        let Some(target) = rename_target(flags) else {
            return reply.error(Errno::EINVAL);
        };
        let (vfs, caller, name, newname) =
            (self.vfs.get(), caller_of(req), owned(name), owned(newname));
        let work = async move {
            let from = Name {
                parent: vfs.ino(parent.0),
                name: &name,
            };
            let to = Name {
                parent: vfs.ino(newparent.0),
                name: &newname,
            };
            vfs.rename(&caller, from, to, target, whiteout).await
        };
        let call = Call::from(("rename", parent.0)).and_node(newparent.0);
        self.run(req, call, reply, work, done);
    }

    fn link(
        &self,
        req: &Request,
        ino: INodeNo,
        newparent: INodeNo,
        newname: &OsStr,
        reply: ReplyEntry,
    ) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(newname));
        let work = async move {
            vfs.link(&caller, vfs.ino(ino.0), vfs.ino(newparent.0), &name)
                .await
                .map(|attrs| vfs.masked(attrs))
        };
        let call = Call::from(("link", ino.0)).and_node(newparent.0);
        self.run(req, call, reply, work, reply::entry);
    }

    fn open(&self, req: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let work = async move { vfs.open_node(&caller, ino.0, flags.0).await };
        self.run(req, ("open", ino.0), reply, work, reply::opened);
    }

    fn create(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        let node = NewNode::of(InodeKind::File, bits(mode)).with_umask(bits(umask));
        let work = async move {
            vfs.create(&caller, vfs.ino(parent.0), &name, node, flags.0)
                .await
                .map(|(attrs, opened)| (vfs.masked(attrs), opened))
        };
        self.run(req, ("create", parent.0), reply, work, reply::created);
    }

    fn tmpfile(
        &self,
        req: &Request,
        parent: INodeNo,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        if old_kernel::is_imitated() {
            return reply.error(Errno::ENOSYS);
        }
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let node = NewNode::of(InodeKind::File, bits(mode)).with_umask(bits(umask));
        let work = async move {
            vfs.create_tmpfile(&caller, vfs.ino(parent.0), node, flags.0)
                .await
                .map(|(attrs, opened)| (vfs.masked(attrs), opened))
        };
        self.run(req, ("tmpfile", parent.0), reply, work, reply::created);
    }

    fn read(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.announce_transfer(size as usize);
        let vfs = self.vfs.get();
        let work = async move {
            // Only direct reads name a lock owner.
            match owner {
                Some(_) => vfs.read(fh.0, offset, size as usize).await,
                None => vfs.read_pages(fh.0, offset, size as usize).await,
            }
        };
        let call = Call::read(ino.0, offset, size, owner.is_none());
        self.run(req, call, reply, work, |reply, data| {
            note_bytes(data.len() as u64, 0);
            counts::add_read(data.len());
            reply.data(&data);
        });
    }

    fn write(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let write = write::decode(fh, offset, data, write_flags, flags, owner);
        let call = Call::write(ino.0, write, write.from_mapping);
        self.run_inline("write", |_| self.write_file(req, call, write, data, reply));
    }

    fn flush(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        owner: LockOwner,
        reply: ReplyEmpty,
    ) {
        self.flush_file(req, self.open_file(ino, fh), owner, reply);
    }

    fn release(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.release_file(req, self.open_file(ino, fh), reply);
    }

    fn getlk(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        reply: ReplyLock,
    ) {
        let open = self.open_file(ino, fh);
        let arguments = locks::Arguments::new(open, owner, (start, end), kind, 0);
        self.get_lock(req, arguments, reply);
    }

    fn setlk(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        pid: u32,
        blocking: bool,
        reply: ReplyEmpty,
    ) {
        let open = self.open_file(ino, fh);
        let arguments = locks::Arguments::new(open, owner, (start, end), kind, pid);
        self.set_lock(req, arguments, blocking, reply);
    }

    fn flock(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        owner: LockOwner,
        kind: LockType,
        pid: u32,
        blocking: bool,
        reply: ReplyEmpty,
    ) {
        let arguments = locks::Arguments::flock(self.open_file(ino, fh), owner, kind, pid);
        self.set_lock(req, arguments, blocking, reply);
    }

    fn interrupt(&self, _: &Request, request: fuser::RequestId) -> Result<(), Errno> {
        self.run_inline("interrupt", |_| self.waits.interrupts.interrupt(request));
        Ok(())
    }

    fn fsync(&self, req: &Request, ino: INodeNo, fh: FileHandle, _: bool, reply: ReplyEmpty) {
        let vfs = self.vfs.get();
        self.run(
            req,
            ("fsync", ino.0),
            reply,
            async move { vfs.fsync(fh.0).await },
            done,
        );
    }

    fn opendir(&self, req: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let narrow = is_32_bit(caller.pid).then(|| (self.narrow.clone(), vfs.ledger().clone()));
        let work = async move { vfs.open_dir_for(&caller, vfs.ino(ino.0), flags.0).await };
        self.run(req, ("opendir", ino.0), reply, work, |reply, handle| {
            if let Some((narrow, ledger)) = narrow {
                narrow.open(handle, &ledger);
            }
            reply.opened(FileHandle(handle), FopenFlags::empty())
        });
    }

    fn readdir(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        reply: ReplyDirectory,
    ) {
        self.list(req, (ino, fh), offset, reply);
    }

    fn readdirplus(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        reply: ReplyDirectoryPlus,
    ) {
        self.list(req, (ino, fh), offset, reply);
    }

    fn releasedir(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.run_inline("releasedir", |vfs| {
            self.narrow.close(fh.0, vfs.ledger());
            vfs.remove_handle_record(fh.0);
            vfs.release_dir(fh.0);
        });
        self.run(
            req,
            ("releasedir", ino.0),
            reply,
            std::future::ready(Ok(())),
            done,
        );
    }

    fn fsyncdir(&self, req: &Request, ino: INodeNo, fh: FileHandle, _: bool, reply: ReplyEmpty) {
        let vfs = self.vfs.get();
        let work = async move { vfs.fsync_dir_node(ino.0, fh.0).await };
        self.run(req, ("fsyncdir", ino.0), reply, work, done);
    }

    fn syncfs(&self, req: &Request, ino: INodeNo, reply: ReplyEmpty) {
        let vfs = self.vfs.get();
        let work = async move { vfs.sync_fs().await };
        self.run(req, ("syncfs", ino.0), reply, work, done);
    }

    fn access(&self, req: &Request, ino: INodeNo, mask: fuser::AccessFlags, reply: ReplyEmpty) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let work = async move { vfs.access(&caller, vfs.ino(ino.0), mask.bits()).await };
        self.run(req, ("access", ino.0), reply, work, done);
    }

    fn statfs(&self, req: &Request, ino: INodeNo, reply: ReplyStatfs) {
        let vfs = self.vfs.get();
        let work = async move { vfs.stat_fs(vfs.ino(ino.0)).await };
        self.run(req, ("statfs", ino.0), reply, work, reply::statfs);
    }

    fn setxattr(
        &self,
        req: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let attribute = XAttr {
            name: owned(name),
            value: Bytes::copy_from_slice(value),
        };
        let work = async move {
            vfs.set_xattr(&caller, vfs.ino(ino.0), attribute, flags.bits())
                .await
        };
        self.run(req, ("setxattr", ino.0), reply, work, done);
    }

    fn getxattr(&self, req: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        if let Some(value) = self.handover.get_xattr(&caller, &name) {
            let work = std::future::ready(value);
            return self.run(req, ("getxattr", ino.0), reply, work, xattr(size));
        }
        let work = async move { vfs.get_xattr_for(&caller, vfs.ino(ino.0), &name).await };
        self.run(req, ("getxattr", ino.0), reply, work, xattr(size));
    }

    fn listxattr(&self, req: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let work = async move { vfs.list_xattrs(&caller, vfs.ino(ino.0)).await };
        self.run(req, ("listxattr", ino.0), reply, work, xattr(size));
    }

    fn removexattr(&self, req: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (vfs, caller, name) = (self.vfs.get(), caller_of(req), owned(name));
        let work = async move { vfs.remove_xattr(&caller, vfs.ino(ino.0), name).await };
        self.run(req, ("removexattr", ino.0), reply, work, done);
    }

    fn fallocate(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let range = FileRange {
            handle: fh.0,
            offset,
            length,
        };
        let work = async move { vfs.fallocate(&caller, range, mode.bits()).await };
        self.run(req, ("fallocate", ino.0), reply, work, done);
    }

    fn copy_file_range(
        &self,
        req: &Request,
        _: INodeNo,
        source: FileHandle,
        source_offset: u64,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u64,
        _: CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        let to = FileRange {
            handle: fh.0,
            offset,
            length,
        };
        self.copy_range(req, (source.0, source_offset), (ino, to), reply);
    }

    fn lseek(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        whence: Whence,
        reply: ReplyLseek,
    ) {
        let whence = match whence {
            Whence::Data => Seek::Data,
            Whence::Hole => Seek::Hole,
        };
        let vfs = self.vfs.get();
        let work = async move { vfs.seek(fh.0, offset, whence).await };
        self.run(req, ("lseek", ino.0), reply, work, ReplyLseek::offset);
    }

    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        _: u32,
        _: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        reply.error(Errno::ENOTTY);
    }
}
