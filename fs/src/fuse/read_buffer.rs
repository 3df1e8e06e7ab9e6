//! Keeps the end of a server from failing the request that one of its readers is receiving.
//!
//! Suppose that the kernel copies a write into pages of the reader's buffer that were never touched, and another thread ends the
//! process. The fatal signal interrupts the page fault, and the kernel fails the write with EIO, where it would otherwise send
//! it to the next server. A copy into present pages is not interrupted.
//!
//! fuser shows a buffer only with a request. So each reader first gets a FORGET of the node 0 from the [`Feed`].

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use fuser::{BackgroundSession, Filesystem, Request, Session};
use nix::libc;
use ozone_macros::boxed_async;
use parking_lot::{Condvar, Mutex};
use tokio_util::sync::CancellationToken;

use crate::fuse::feed::{Feed, START_TIMEOUT, redirect};
use crate::fuse::init::{max_write, request};
use crate::kernel::page_size;

/// `FUSE_FORGET`, and the length of that request with its header.
const FORGET_OPCODE: u32 = 2;
const FORGET_BYTES: u32 = 48;

/// Prepares the buffers of all readers before the kernel's first request.
#[derive(Default)]
pub(crate) struct ReadBuffers {
    state: Mutex<State>,
    changed: Condvar,
    connected: CancellationToken,
}

#[derive(Default)]
struct State {
    prepared: usize,
    may_read: bool,
}

#[boxed_async]
impl ReadBuffers {
    /// Starts the `readers` of `session` on `feed`, and moves them to `device`. Its notifier must not be used before `connected` is
    /// called, which precedes the first request of the kernel. Blocks.
    pub(crate) fn spawn<F: Filesystem>(
        &self,
        session: Session<F>,
        (feed, device): (&Feed, BorrowedFd<'_>),
        readers: usize,
        connected: impl FnOnce(),
    ) -> io::Result<BackgroundSession> {
        let number = session.as_fd().as_raw_fd();
        let forgets = vec![request(FORGET_OPCODE, FORGET_BYTES, &[]); readers];
        let session = feed.spawn(session, &forgets)?;
        let mut state = self.state.lock();
        self.changed
            .wait_while_for(&mut state, |it| it.prepared < readers, START_TIMEOUT);
        if state.prepared < readers {
            return Err(io::Error::other(
                "cannot start the readers of the mount: check the limit of threads, or lower -o threads",
            ));
        }
        redirect(number, device)?;
        connected();
        self.connected.cancel();
        state.may_read = true;
        self.changed.notify_all();
        Ok(session)
    }

    /// Completes when replies reach the kernel.
    pub(super) async fn connected(&self) {
        self.connected.cancelled().await;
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
    use std::os::unix::net::UnixDatagram;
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
        kernel.send(&request(STATFS_OPCODE, 40, &[])).unwrap();
        let (buffers, (sender, results)) = (Arc::<ReadBuffers>::default(), mpsc::channel());
        let (probe, mut config) = (Probe(buffers.clone(), sender), Config::default());
        config.n_threads = Some(READERS);
        config.acl = SessionACL::All;
        let mut feed = Feed::new().unwrap();
        let session = feed.session(probe, config, &protocol).unwrap();
        let connected = || assert!(results.try_recv().is_err());
        let _session = buffers
            .spawn(session, (&feed, device.as_fd()), READERS, connected)
            .unwrap();
        assert_eq!(buffers.state.lock().prepared, READERS);
        assert_eq!(results.recv_timeout(START_TIMEOUT), Ok(true));
    }
}
