//! Decodes GETLK and SETLK, and ends locks at FLUSH and RELEASE.

use std::io;
use std::time::Duration;

use fuser::{
    Errno, FileHandle, INodeNo, InitFlags, KernelConfig, LockOwner, LockType, ReplyEmpty,
    ReplyLock, Request,
};
use nix::libc;

use crate::fuse::Fuse;
use crate::fuse::convert::caller_of;
use crate::fuse::reply::done;
use crate::locks::OpenFile;
use crate::wire::FileLock;

/// Applications do not expect EINTR from a non-blocking request. It fails so only if it still waits this long after the
/// signal, as for the delegation of a dead mount.
const INTERRUPT_DELAY: Duration = Duration::from_secs(1);

/// `FUSE_SETLKW`, and the length of that request with its header.
const SETLKW_OPCODE: u32 = 33;
const SETLKW_BYTES: u32 = 88;

/// Makes the kernel pass lock requests to the mount.
pub(super) fn enable(config: &mut KernelConfig) -> io::Result<()> {
    let enabled =
        config.add_capabilities(InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS);
    enabled.map_err(|flags| io::Error::other(format!("file locks need {flags:?} in the kernel")))
}

/// The arguments of GETLK and SETLK.
pub(super) struct Arguments {
    open: OpenFile,
    lock: FileLock,
    unlock: bool,
}

impl Arguments {
    pub(super) fn flock(open: OpenFile, owner: LockOwner, kind: LockType, pid: u32) -> Self {
        let mut arguments = Self::new(open, owner, (0, u64::MAX), kind, pid);
        arguments.lock.flock = true;
        arguments
    }

    pub(super) fn new(
        open: OpenFile,
        owner: LockOwner,
        (start, end): (u64, u64),
        kind: LockType,
        pid: u32,
    ) -> Self {
        let lock = FileLock {
            owner: owner.0,
            exclusive: kind == LockType::Write,
            start,
            end,
            pid,
            ..Default::default()
        };
        Self {
            open,
            lock,
            unlock: kind == LockType::Unlock,
        }
    }
}

impl Fuse {
    pub(super) fn open_file(&self, node: INodeNo, handle: FileHandle) -> OpenFile {
        OpenFile {
            ino: self
                .vfs
                .get()
                .nodes()
                .ino(crate::cache::alias::inode_of(node.0)),
            handle: handle.0,
        }
    }

    fn node_of(&self, open: OpenFile) -> u64 {
        self.vfs.get().nodes().node(open.ino)
    }

    /// Returns the SETLKW request in the kernel's encoding.
    fn encode_wait(&self, request: &Request, open: OpenFile, lock: FileLock) -> Vec<u8> {
        let caller = caller_of(request);
        let kind = if lock.exclusive {
            libc::F_WRLCK
        } else {
            libc::F_RDLCK
        };
        [
            // `fuse_in_header`
            [SETLKW_BYTES, SETLKW_OPCODE].map(u32::to_ne_bytes).concat(),
            [request.request_id().0, self.node_of(open)]
                .map(u64::to_ne_bytes)
                .concat(),
            [caller.uid, caller.gid, request.pid(), 0]
                .map(u32::to_ne_bytes)
                .concat(),
            // `fuse_lk_in`
            [open.handle, lock.owner, lock.start, lock.end]
                .map(u64::to_ne_bytes)
                .concat(),
            [kind.cast_unsigned(), lock.pid, u32::from(lock.flock), 0]
                .map(u32::to_ne_bytes)
                .concat(),
        ]
        .concat()
    }

    /// Completes when a signal should end the request's wait. `wait` is the encoding of a blocking request.
    fn interrupted(
        &self,
        request: &Request,
        wait: Option<Vec<u8>>,
    ) -> impl Future<Output = ()> + use<> {
        let blocking = wait.is_some();
        let request = self.waits.interrupts.register(request.request_id(), wait);
        async move {
            request.interrupted().await;
            if !blocking {
                tokio::time::sleep(INTERRUPT_DELAY).await;
            }
        }
    }

    pub(super) fn get_lock(&self, request: &Request, arguments: Arguments, reply: ReplyLock) {
        if arguments.unlock {
            // The query for an open file's own OFD locks, refused as by Linux before 6.6.
            return reply.error(Errno::EINVAL);
        }
        let vfs = self.vfs.get();
        let interrupted = self.interrupted(request, None);
        let work = async move {
            tokio::select! {
                conflict = vfs.test_lock(arguments.open, arguments.lock) => conflict,
                () = interrupted => Err(nix::errno::Errno::EINTR.into()),
            }
        };
        self.run(
            request,
            ("getlk", self.node_of(arguments.open)),
            reply,
            work,
            |reply, conflict| match conflict {
                Some(held) if held.exclusive => {
                    reply.locked(held.start, held.end, LockType::Write, held.pid)
                }
                Some(held) => reply.locked(held.start, held.end, LockType::Read, held.pid),
                None => reply.locked(0, 0, LockType::Unlock, 0),
            },
        );
    }

    pub(super) fn set_lock(
        &self,
        request: &Request,
        arguments: Arguments,
        blocking: bool,
        reply: ReplyEmpty,
    ) {
        let Arguments { open, lock, unlock } = arguments;
        let vfs = self.vfs.get();
        if unlock {
            let work = async move { vfs.unlock(open, lock).await };
            return self.run(request, ("unlock", self.node_of(open)), reply, work, done);
        }
        let wait = blocking.then(|| self.encode_wait(request, open, lock));
        let interrupted = self.interrupted(request, wait);
        let uid = caller_of(request).uid;
        let work = async move { vfs.lock(open, lock, uid, blocking, interrupted).await };
        self.run(request, ("setlk", self.node_of(open)), reply, work, done);
    }

    pub(super) fn flush_file(
        &self,
        request: &Request,
        open: OpenFile,
        owner: LockOwner,
        reply: ReplyEmpty,
    ) {
        let (vfs, caller) = (self.vfs.get(), caller_of(request));
        let work = async move {
            let flushed = vfs.flush(&caller, open.handle, owner.0).await;
            flushed.and(vfs.close_locks(open, owner.0).await)
        };
        self.run(request, ("flush", self.node_of(open)), reply, work, done);
    }

    pub(super) fn release_file(&self, request: &Request, open: OpenFile, reply: ReplyEmpty) {
        let vfs = self.vfs.get();
        vfs.remove_handle_record(open.handle);
        let work = async move {
            let unlocked = vfs.release_locks(open).await;
            vfs.release(open.handle).await.and(unlocked)
        };
        self.run(request, ("release", self.node_of(open)), reply, work, done);
    }
}
