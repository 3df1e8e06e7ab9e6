//! A minimal in-memory FUSE filesystem: the `floor` column, a lower bound on FUSE overhead.
//!
//! It has no other clients, so the kernel may cache all names and attributes, and fsync is a no-op. Its gap to the raw
//! disk is the cost of FUSE; the mount's gap to it is the mount's own overhead. Like the mount, it uses several threads
//! and 1 MiB transfers, and does not use the kernel's write-back cache.

mod tree;

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use fuser::{
    Config, Errno, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, Mode, MountOption, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyStatfs, ReplyWrite, Request, SecurityContext, Session, SetAttr, TimeOrNow, WriteFlags,
};
use nix::libc;
use nix::unistd::{Gid, Uid};
use parking_lot::RwLock;

use self::tree::{Changes, NewNode, Tree};

/// Validity of the kernel's cached names and attributes: the average of what remains of the mount's lease.
const TTL: Duration = Duration::from_millis(800);
/// These four settings match the mount's.
const MAX_WRITE: u32 = 1 << 20;
const BACKGROUND: u16 = 64;
const THREADS: usize = 4;
const READ_AHEAD: u64 = 1 << 20;
const GENERATION: Generation = Generation(0);
const NO_HANDLE: FileHandle = FileHandle(0);

struct MemFs {
    tree: RwLock<Tree>,
}

/// Mounts at `mountpoint` and serves until standard input is closed, at the latest when the parent process exits.
pub(crate) fn serve(mountpoint: &Path) -> io::Result<()> {
    let (uid, gid) = (Uid::effective(), Gid::effective());
    let fs = MemFs {
        tree: RwLock::new(Tree::new(uid.as_raw(), gid.as_raw())),
    };
    let mut config = Config::default();
    config.mount_options = vec![
        MountOption::FSName("memfs".to_owned()),
        MountOption::DefaultPermissions,
    ];
    config.n_threads = Some(THREADS);
    config.clone_fd = true;
    let session = Session::new(fs, mountpoint, &config)?.spawn()?;
    let device = fs::metadata(mountpoint)?.dev();
    let bdi = format!("{}:{}", libc::major(device), libc::minor(device));
    let read_ahead = format!("/sys/class/bdi/{bdi}/read_ahead_kb");
    // Requires root. Otherwise the kernel's default applies, as it does for the mount.
    let _ = fs::write(read_ahead, (READ_AHEAD >> 10).to_string());
    println!("mounted");
    io::stdin().read_to_end(&mut Vec::new())?;
    session.umount_and_join()
}

fn regular(owner: Owner, kind: FileType, mode: Mode) -> NewNode {
    NewNode {
        kind,
        mode: mode.bits().into(),
        uid: owner.uid,
        gid: owner.gid,
        target: OsString::new(),
    }
}

fn at(time: TimeOrNow) -> SystemTime {
    match time {
        TimeOrNow::Now => SystemTime::now(),
        TimeOrNow::SpecificTime(at) => at,
    }
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

fn entry(reply: ReplyEntry, created: tree::Result<fuser::FileAttr>) {
    match created {
        Ok(attr) => reply.entry(&TTL, &attr, GENERATION),
        Err(errno) => reply.error(errno),
    }
}

fn attr(reply: ReplyAttr, found: tree::Result<fuser::FileAttr>) {
    match found {
        Ok(attr) => reply.attr(&TTL, &attr),
        Err(errno) => reply.error(errno),
    }
}

fn empty(reply: ReplyEmpty, done: tree::Result<()>) {
    match done {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

impl Filesystem for MemFs {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let wanted = [
            InitFlags::FUSE_PARALLEL_DIROPS,
            InitFlags::FUSE_ASYNC_DIO,
            InitFlags::FUSE_HANDLE_KILLPRIV_V2,
            InitFlags::FUSE_DO_READDIRPLUS,
            InitFlags::FUSE_READDIRPLUS_AUTO,
            InitFlags::FUSE_CACHE_SYMLINKS,
        ];
        for flag in wanted {
            // Older kernels may lack the capability.
            let _ = config.add_capabilities(flag);
        }
        let sizes = [
            config.set_max_write(MAX_WRITE).is_ok(),
            config.set_max_background(BACKGROUND).is_ok(),
        ];
        match sizes.contains(&false) {
            true => Err(io::Error::from_raw_os_error(libc::EINVAL)),
            false => Ok(()),
        }
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        entry(reply, self.tree.write().lookup(parent.0, name));
    }

    fn forget(&self, _: &Request, ino: INodeNo, nlookup: u64) {
        self.tree.write().forget(ino.0, nlookup);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        attr(reply, self.tree.read().attr(ino.0));
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        asked: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let changes = Changes {
            mode: asked.mode.map(|it| it.bits().into()),
            uid: asked.uid,
            gid: asked.gid,
            size: asked.size.map(position),
            atime: asked.atime.map(at),
            mtime: asked.mtime.map(at),
        };
        attr(reply, self.tree.write().change(ino.0, changes));
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        match self.tree.read().target(ino.0) {
            Ok(target) => reply.data(target.as_encoded_bytes()),
            Err(errno) => reply.error(errno),
        }
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        if kind != FileType::RegularFile {
            return reply.error(Errno::EPERM);
        }
        let new = regular(owner, FileType::RegularFile, mode);
        entry(reply, self.tree.write().create(parent.0, name, new));
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let new = regular(owner, FileType::Directory, mode);
        entry(reply, self.tree.write().create(parent.0, name, new));
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(reply, self.tree.write().remove(parent.0, name));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(reply, self.tree.write().remove(parent.0, name));
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let new = NewNode {
            target: target.as_os_str().to_owned(),
            ..regular(owner, FileType::Symlink, Mode::from_bits_truncate(0o777))
        };
        entry(reply, self.tree.write().create(parent.0, name, new));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let no_replace = match flags {
            f if f.is_empty() => false,
            RenameFlags::RENAME_NOREPLACE => true,
            _ => return reply.error(Errno::EINVAL),
        };
        let (from, to) = ((parent.0, name), (newparent.0, newname));
        empty(reply, self.tree.write().rename(from, to, no_replace));
    }

    fn link(
        &self,
        _: &Request,
        ino: INodeNo,
        newparent: INodeNo,
        newname: &OsStr,
        reply: ReplyEntry,
    ) {
        entry(reply, self.tree.write().link(ino.0, newparent.0, newname));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(NO_HANDLE, FopenFlags::FOPEN_KEEP_CACHE);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let new = regular(owner, FileType::RegularFile, mode);
        match self.tree.write().create(parent.0, name, new) {
            Ok(attr) => {
                let flags = FopenFlags::FOPEN_KEEP_CACHE;
                reply.created(&TTL, &attr, GENERATION, NO_HANDLE, flags);
            }
            Err(errno) => reply.error(errno),
        }
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let content = self.tree.read().content(ino.0);
        match content {
            Ok(content) => reply.data(content.read().slice(position(offset), size as usize)),
            Err(errno) => reply.error(errno),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let content = self.tree.read().content(ino.0);
        match content {
            Ok(content) => {
                content.write().write(position(offset), data);
                reply.written(u32::try_from(data.len()).unwrap_or(u32::MAX));
            }
            Err(errno) => reply.error(errno),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.ok();
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let add = |listed: &tree::DirEntry| {
            reply.add(
                listed.attr.ino,
                listed.cookie,
                listed.attr.kind,
                &listed.name,
            )
        };
        let listed = self.tree.write().list(ino.0, offset, false, add);
        match listed {
            Ok(()) => reply.ok(),
            Err(errno) => reply.error(errno),
        }
    }

    fn readdirplus(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        let add = |listed: &tree::DirEntry| {
            let attr = &listed.attr;
            reply.add(listed.cookie, &listed.name, &TTL, attr, GENERATION)
        };
        let listed = self.tree.write().list(ino.0, offset, true, add);
        match listed {
            Ok(()) => reply.ok(),
            Err(errno) => reply.error(errno),
        }
    }

    /// No file has extended attributes. ENOSYS would stop the kernel's requests, which the mount has to answer.
    fn getxattr(&self, _: &Request, _: INodeNo, _: &OsStr, _: u32, reply: fuser::ReplyXattr) {
        reply.error(Errno::ENODATA);
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        const BLOCKS: u64 = 1 << 30;
        reply.statfs(BLOCKS, BLOCKS, BLOCKS, BLOCKS, BLOCKS, 4096, 255, 4096);
    }
}
