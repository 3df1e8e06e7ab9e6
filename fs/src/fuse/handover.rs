//! Passes the kernel's connection from one server to the next (docs/design/caching.md).

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fuser::{Config, Session};
use futures::future::BoxFuture;
use nix::errno::Errno;
use nix::unistd::Uid;
use ozone_macros::boxed_async;
use tokio::sync::Notify;

use crate::errno::Result;
use crate::fuse::Fuse;
use crate::fuse::feed::Feed;
use crate::fuse::gate::Gate;
use crate::fuse::init::Protocol;
use crate::fuse::kernel::request_resend;
use crate::fuse::read_buffer::ReadBuffers;
use crate::host::caller::Caller;
use crate::ledger::{Kind, Ledger};

/// Reading this attribute asks for a new server.
pub(crate) const RELOAD_XATTR: &str = "system.ozone.reload";
/// Has the restrictions of the mount that the mount table does not show.
pub(crate) const RESTRICTIONS_XATTR: &str = "system.ozone.restrictions";

/// The state of the adapter that outlasts its move into a session.
#[derive(Default)]
pub(crate) struct Handover {
    pub(super) gate: Arc<Gate>,
    pub(crate) buffers: ReadBuffers,
    reload: Notify,
    restrictions: Bytes,
}

#[boxed_async]
impl Handover {
    /// `restrictions` is the value of [`RESTRICTIONS_XATTR`].
    pub(crate) fn new(restrictions: String) -> Self {
        Self {
            restrictions: restrictions.into(),
            ..Self::default()
        }
    }

    /// Precedes the first request of this server.
    pub(super) fn begin(&self, ledger: &Ledger, protocol: Protocol) {
        if ledger.is_kept() && !protocol.has_resend() {
            self.gate.enable();
        }
        ledger.put(Kind::Protocol, 0, || protocol);
    }

    /// Counts a request for the gate. One from the [`Feed`] waits until its reply can reach the kernel.
    pub(super) fn admit(self: &Arc<Self>, work: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let Some(running) = self.gate.enter() else {
            return work;
        };
        let handover = self.clone();
        Box::pin(async move {
            handover.buffers.connected().await;
            running.run(work).await;
        })
    }

    /// Serves the attributes that a remount reads. Returns `None` for all others.
    pub(super) fn get_xattr(&self, caller: &Caller, name: &[u8]) -> Option<Result<Bytes>> {
        match str::from_utf8(name).ok()? {
            RELOAD_XATTR => Some(self.request_reload(caller)),
            RESTRICTIONS_XATTR => Some(check_owner(caller).map(|()| self.restrictions.clone())),
            _ => None,
        }
    }

    fn request_reload(&self, caller: &Caller) -> Result<Bytes> {
        check_owner(caller)?;
        self.reload.notify_one();
        Ok(Bytes::new())
    }

    pub(crate) async fn reload_requested(&self) {
        self.reload.notified().await;
    }

    /// The last step of a server with so many `readers` of the mount at `path`. Its process must then end at once.
    pub(crate) async fn finish(&self, ledger: &Ledger, readers: usize, path: &Path) {
        let waiters = self.gate.close(readers, path).await;
        let ledger = ledger.current();
        if let Some(mut protocol) = ledger
            .get::<Protocol>(Kind::Protocol, 0)
            .filter(|it| !it.has_resend())
        {
            (protocol.is_drained, protocol.lock_waiters) = (waiters.is_empty(), waiters);
            ledger.put(Kind::Protocol, 0, || protocol);
        }
    }
}

/// Fails with EPERM for other users than root and the owner of the mount.
fn check_owner(caller: &Caller) -> Result<()> {
    match [0, Uid::effective().as_raw()].contains(&caller.uid) {
        true => Ok(()),
        false => Err(Errno::EPERM.into()),
    }
}

/// Returns a session for the live connection of `device`, whose last server is dead. It reads from `feed` until
/// [`ReadBuffers::spawn`]. Blocks.
pub(crate) fn resume(
    fuse: Fuse,
    feed: &mut Feed,
    device: &File,
    config: Config,
    protocol: Protocol,
) -> io::Result<Session<Fuse>> {
    let session = feed.session(fuse, config, &protocol)?;
    if protocol.has_resend() {
        request_resend(device)?;
    }
    Ok(session)
}
