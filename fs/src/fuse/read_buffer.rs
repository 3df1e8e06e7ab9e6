//! Keeps the end of a server from failing the request that one of its readers is receiving.
//!
//! Suppose that the kernel copies a write into pages of the reader's buffer that were never touched, and another thread ends the
//! process. The fatal signal interrupts the page fault, and the kernel fails the write with EIO, where it would otherwise send
//! it to the next server. A copy into present pages is not interrupted.
//!
//! fuser shows a buffer only with a request. So each reader first gets a FORGET of the node 0 from a socket.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use fuser::{BackgroundSession, Filesystem, Request, Session};
use nix::errno::Errno;
use nix::libc;
use parking_lot::{Condvar, Mutex};

use crate::fuse::init::{max_write, request};
use crate::kernel::page_size;

/// `FUSE_FORGET`, and the length of that request with its header.
const FORGET_OPCODE: u32 = 2;
const FORGET_BYTES: u32 = 48;
/// Deadline for the readers. fuser reports a thread that it cannot create only as the end of the session.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Prepares the buffers of all readers before the kernel's first request.
#[derive(Default)]
pub(crate) struct ReadBuffers {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    prepared: usize,
    may_read: bool,
}

impl ReadBuffers {
    /// Starts the `readers` of `session`. Its notifier must not be used before `connected` is called, which precedes the first
    /// request. Blocks.
    pub(crate) fn spawn<F: Filesystem>(
        &self,
        session: Session<F>,
        readers: usize,
        connected: impl FnOnce(),
    ) -> io::Result<BackgroundSession> {
        let (number, device) = (
            session.as_fd().as_raw_fd(),
            session.as_fd().try_clone_to_owned()?,
        );
        let (sender, socket) = UnixDatagram::pair()?;
        sender.set_write_timeout(Some(START_TIMEOUT))?;
        redirect(number, socket.as_fd())?;
        let session = session.spawn()?;
        let forget = request(FORGET_OPCODE, FORGET_BYTES, &[]);
        for _ in 0..readers {
            sender.send(&forget)?;
        }
        let mut state = self.state.lock();
        self.changed
            .wait_while_for(&mut state, |it| it.prepared < readers, START_TIMEOUT);
        if state.prepared < readers {
            return Err(io::Error::other(
                "cannot start the readers of the mount: check the limit of threads, or lower -o threads",
            ));
        }
        redirect(number, device.as_fd())?;
        connected();
        state.may_read = true;
        self.changed.notify_all();
        Ok(session)
    }

    /// Serves the FORGET of the node 0. Blocks, so that each reader gets one.
    pub(super) fn prepare(&self, req: &Request) {
        populate(req);
        let mut state = self.state.lock();
        state.prepared += 1;
        self.changed.notify_all();
        self.changed.wait_while(&mut state, |it| !it.may_read);
    }
}

/// Makes the descriptor of a live session a copy of `source`.
pub(super) fn redirect(session: RawFd, source: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: takes no pointer. Both descriptors are open, and that of the session stays open for its owner.
    #[allow(unsafe_code)]
    let replaced = unsafe { libc::dup3(source.as_raw_fd(), session, libc::O_CLOEXEC) };
    Errno::result(replaced)?;
    Ok(())
}

/// Makes the pages for the largest request present. Without `FUSE_ALLOW_IDMAP`, `req` lies at the start of fuser's buffer, which
/// is larger.
fn populate(req: &Request) {
    let page = page_size();
    let header = std::ptr::from_ref(req).cast::<libc::c_void>().cast_mut();
    let start = header.map_addr(|it| it - it % page);
    // SAFETY: this advice changes neither the content nor the protection of any page, whatever the range.
    #[allow(unsafe_code)]
    let _ = unsafe {
        // Fails before Linux 5.14, where an upgrade stops the readers first.
        libc::madvise(start, max_write() + 2 * page, libc::MADV_POPULATE_WRITE)
    };
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use fuser::{Config, INodeNo, ReplyStatfs, SessionACL};
    use prost::Message;

    use super::*;
    use crate::fuse::init::Protocol;

    const READERS: usize = 3;
    const STATFS_OPCODE: u32 = 17;

    /// Reports for each STATFS whether the end of the largest request would find its page.
    struct Probe(Arc<ReadBuffers>, mpsc::Sender<bool>);

    impl Filesystem for Probe {
        fn forget(&self, req: &Request, _: INodeNo, _: u64) {
            self.0.prepare(req);
        }

        fn statfs(&self, req: &Request, _: INodeNo, _: ReplyStatfs) {
            let header = std::ptr::from_ref(req).cast::<libc::c_void>().cast_mut();
            let (page, mut flags) = (
                header.map_addr(|it| (it + max_write()) & !(page_size() - 1)),
                0,
            );
            // SAFETY: the kernel writes one byte for one page.
            #[allow(unsafe_code)]
            let result = unsafe { libc::mincore(page, 1, &raw mut flags) };
            self.1.send(result == 0 && flags & 1 == 1).unwrap();
        }
    }

    #[test]
    fn all_readers_have_their_pages_before_the_first_request() {
        let (kernel, device) = UnixDatagram::pair().unwrap();
        // Version 7.40.
        let protocol = Protocol::decode(&[8, 7, 16, 40][..]).unwrap();
        kernel.send(&protocol.request()).unwrap();
        kernel.send(&request(STATFS_OPCODE, 40, &[])).unwrap();
        let (buffers, (sender, results)) = (Arc::<ReadBuffers>::default(), mpsc::channel());
        let (probe, mut config) = (Probe(buffers.clone(), sender), Config::default());
        config.n_threads = Some(READERS);
        let session = Session::from_fd(probe, device.into(), SessionACL::All, config).unwrap();
        let connected = || assert!(results.try_recv().is_err());
        let _session = buffers.spawn(session, READERS, connected).unwrap();
        assert_eq!(buffers.state.lock().prepared, READERS);
        assert_eq!(results.recv_timeout(START_TIMEOUT), Ok(true));
    }
}
