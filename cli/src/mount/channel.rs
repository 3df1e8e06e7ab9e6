//! The messages between a guard, its servers and the descriptor store. Each is one byte, and may carry descriptors.
//!
//! The two ends may have different releases, so a byte never changes its meaning, and an unknown one is skipped.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use tokio::io::Interest;
use tokio::net::UnixStream;

/// Most descriptors in one message.
const MAX_DESCRIPTORS: usize = 16;

macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident = $byte:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        pub(super) enum Message {
            $($(#[$doc])* $name = $byte,)*
        }

        const MESSAGES: &[Message] = &[$(Message::$name),*];
    };
}

messages! {
    /// To a server: the last one is dead. With the held descriptors, unless this is the first.
    Go = 1,
    /// To a server: commit everything, and exit.
    HandOver = 2,
    /// To a server: the guard has received a stop signal.
    Stop = 3,
    /// To a server of release 0.6.0, after a rollback: it may pass on the calls that wait for a lock.
    TakesWaiters = 4,
    /// From a server: it has reached the cluster, and waits for `Go`.
    Prepared = 16,
    /// From the first server: mount(8) may return, although nothing is mounted yet.
    Released = 17,
    /// From a server: it serves. The first sends the descriptors to hold.
    Ready = 18,
    /// From a server: a remount asks for an upgrade.
    Reload = 19,
    /// From a server that exits, and leaves the mount to the next.
    HandedOver = 20,
    /// From a server that exits after an unmount.
    Succeeded = 21,
    /// From a server that exits with an error. The mount has ended if the server was ready.
    Failed = 22,
    /// From a server that exits because no server can continue the mount.
    Abandoned = 23,
    /// From the store: the name belongs to this connection. With its descriptors, if it has any.
    Claimed = 32,
    /// From the store: another connection has the name.
    Busy = 33,
    /// To the store: replace the descriptors, possibly by none.
    Deposit = 34,
    /// From the store.
    Deposited = 35,
}

pub(super) struct Channel(UnixStream);

impl Channel {
    pub(super) fn new(stream: UnixStream) -> Self {
        Self(stream)
    }

    pub(super) fn from_std(stream: std::os::unix::net::UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream).map(Self)
    }

    pub(super) async fn send(
        &self,
        message: Message,
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        let send = || {
            let mut space =
                [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !descriptors.is_empty()
                && !control.push(SendAncillaryMessage::ScmRights(descriptors))
            {
                return Err(io::Error::from(io::ErrorKind::InvalidInput));
            }
            let byte = [message as u8];
            sendmsg(
                &self.0,
                &[IoSlice::new(&byte)],
                &mut control,
                SendFlags::NOSIGNAL,
            )?;
            Ok(())
        };
        self.0.async_io(Interest::WRITABLE, send).await
    }

    /// Sends a message to a process whose end [`receive`](Self::receive) reports anyway.
    pub(super) async fn tell(&self, message: Message) {
        let _ = self.send(message, &[]).await;
    }

    /// Returns `None` once the other end is closed. Is safe to cancel.
    pub(super) async fn receive(&self) -> Option<(Message, Vec<OwnedFd>)> {
        loop {
            let (byte, descriptors) =
                match self.0.async_io(Interest::READABLE, || self.read()).await {
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    read => read.ok()?,
                };
            if let Some(message) = MESSAGES.iter().find(|it| **it as u8 == byte) {
                return Some((*message, descriptors));
            }
        }
    }

    fn read(&self) -> io::Result<(u8, Vec<OwnedFd>)> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
        let (mut byte, mut control) = ([0], RecvAncillaryBuffer::new(&mut space));
        let got = recvmsg(
            &self.0,
            &mut [IoSliceMut::new(&mut byte)],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )?;
        if got.bytes == 0 || got.flags.contains(ReturnFlags::CTRUNC) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut descriptors = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                descriptors.extend(received);
            }
        }
        Ok((byte[0], descriptors))
    }
}
