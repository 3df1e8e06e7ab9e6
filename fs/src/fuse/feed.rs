//! A socket that stands in for the device while a session starts. It carries the requests that the kernel does not send: the INIT
//! and the lock waiters of the last server, and those that [prepare the buffers](super::read_buffer).

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use fuser::{BackgroundSession, Config, Filesystem, Session};
use nix::errno::Errno;
use nix::libc;

use crate::fuse::init::Protocol;

/// Deadline for the readers. fuser reports a thread that it cannot create only as the end of the session.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Feed {
    sender: UnixDatagram,
    socket: UnixDatagram,
    /// The socket holds only a few requests, so these wait for the readers.
    inherited: Vec<Vec<u8>>,
}

impl Feed {
    pub(crate) fn new() -> io::Result<Self> {
        let (sender, socket) = UnixDatagram::pair()?;
        sender.set_write_timeout(Some(START_TIMEOUT))?;
        Ok(Self {
            sender,
            socket,
            inherited: Vec::new(),
        })
    }

    /// Returns a session with the recorded `protocol`. fuser begins each one with an INIT.
    pub(super) fn session<F: Filesystem>(
        &mut self,
        filesystem: F,
        config: Config,
        protocol: &Protocol,
    ) -> io::Result<Session<F>> {
        self.sender.send(&protocol.request())?;
        self.inherited.clone_from(&protocol.lock_waiters);
        Session::from_fd(
            filesystem,
            self.socket.try_clone()?.into(),
            config.acl,
            config,
        )
    }

    /// Starts the readers of `session` on the socket. They get the inherited requests, and then `last`. Blocks.
    pub(super) fn spawn<F: Filesystem>(
        &self,
        session: Session<F>,
        last: &[Vec<u8>],
    ) -> io::Result<BackgroundSession> {
        redirect(session.as_fd().as_raw_fd(), self.socket.as_fd())?;
        let session = session.spawn()?;
        for request in self.inherited.iter().chain(last) {
            self.sender.send(request)?;
        }
        Ok(session)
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
