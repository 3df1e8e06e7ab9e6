//! `ozone descriptor-store`, and a guard's connection to it. The store only holds descriptors under a name.
//!
//! A connection begins with the name and a NUL. It has that name to itself until it ends.

use std::collections::HashMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::stat::{Mode, umask};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::channel::{Channel, Message};
use super::held::{borrowed, is_connected};
use crate::signals::StopSignals;

/// `PATH_MAX`.
const MAX_NAME: usize = 4096;
/// Deadline: how long a claim waits for the end of the last one, whose guard may have just died.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// Deadline of a guard's request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Pacing: between attempts to reach the store, and to accept a connection.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The descriptors by name. A claim is the lock of an entry.
type Entries = Mutex<HashMap<Vec<u8>, Arc<Mutex<Vec<OwnedFd>>>>>;

/// Runs the store until a stop signal. The mounts without a guard end with it.
pub(crate) async fn run(socket: &Path) -> Result<ExitCode> {
    let mut signals = StopSignals::watch()?;
    if UnixStream::connect(socket).await.is_ok() {
        bail!(
            "a descriptor store listens on {} already: stop it, or name another socket",
            socket.display()
        );
    }
    let metadata = tokio::fs::symlink_metadata(socket).await;
    if metadata.is_ok_and(|it| it.file_type().is_socket()) {
        // After a failure, the bind reports the file.
        let _ = tokio::fs::remove_file(socket).await;
    }
    // The descriptors give access to all files of the mounts.
    umask(Mode::from_bits_truncate(0o177));
    let listener = UnixListener::bind(socket).with_context(|| {
        format!(
            "cannot listen on {}: name a free path in a directory of this user",
            socket.display()
        )
    })?;
    let entries = Arc::<Entries>::default();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = signals.recv() => return Ok(ExitCode::SUCCESS),
        };
        match accepted {
            Ok((stream, _)) => drop(tokio::spawn(serve(stream, entries.clone()))),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Ends with the connection, or with a request that is not understood.
async fn serve(mut stream: UnixStream, entries: Arc<Entries>) -> Option<()> {
    let mut name = Vec::new();
    while name.last() != Some(&0) && name.len() <= MAX_NAME {
        name.push(stream.read_u8().await.ok()?);
    }
    let channel = Channel::new(stream);
    let entry = {
        let mut entries = entries.lock().await;
        // Drops the mounts that were unmounted without a guard.
        entries.retain(|_, entry| {
            Arc::strong_count(entry) > 1 || entry.try_lock().is_ok_and(|held| is_connected(&held))
        });
        entries.entry(name).or_default().clone()
    };
    let Ok(mut held) = timeout(CLAIM_TIMEOUT, entry.lock()).await else {
        return channel.send(Message::Busy, &[]).await.ok();
    };
    channel
        .send(Message::Claimed, &borrowed(&held))
        .await
        .ok()?;
    while let (Message::Deposit, descriptors) = channel.receive().await? {
        *held = descriptors;
        channel.send(Message::Deposited, &[]).await.ok()?;
    }
    None
}

/// A guard's claim on the name of its mount.
pub(super) struct Claim {
    socket: PathBuf,
    mountpoint: PathBuf,
    /// Absent while the store is unreachable.
    channel: Option<Channel>,
    is_deposited: bool,
}

impl Claim {
    /// Claims `mountpoint`. Also returns the descriptors of a mount to continue there, or none.
    pub(super) async fn new(socket: &Path, mountpoint: &Path) -> Result<(Self, Vec<OwnedFd>)> {
        // A call on the mount point itself would wait for a server.
        let absolute = std::path::absolute(mountpoint)?;
        let mountpoint = match absolute.parent().zip(absolute.file_name()) {
            Some((parent, name)) => tokio::fs::canonicalize(parent)
                .await
                .unwrap_or_else(|_| parent.to_owned())
                .join(name),
            None => absolute.clone(),
        };
        let mut claim = Self {
            socket: socket.to_owned(),
            mountpoint,
            channel: None,
            is_deposited: false,
        };
        let (channel, mut held) = claim.connect().await?;
        if !is_connected(&held) {
            held.clear();
        }
        (claim.channel, claim.is_deposited) = (Some(channel), !held.is_empty());
        Ok((claim, held))
    }

    async fn connect(&self) -> Result<(Channel, Vec<OwnedFd>)> {
        let asking = async {
            let mut stream = UnixStream::connect(&self.socket).await?;
            stream
                .write_all(self.mountpoint.as_os_str().as_bytes())
                .await?;
            stream.write_u8(0).await?;
            let channel = Channel::new(stream);
            let reply = channel
                .receive()
                .await
                .ok_or(io::ErrorKind::UnexpectedEof)?;
            Ok::<_, io::Error>((channel, reply))
        };
        let answered = timeout(REPLY_TIMEOUT, asking)
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()));
        let socket = self.socket.display();
        match answered.with_context(|| {
            format!("cannot reach the descriptor store at {socket}: start `ozone descriptor-store`")
        })? {
            (channel, (Message::Claimed, held)) => Ok((channel, held)),
            _ => bail!(
                "another `ozone mount` still serves {}: stop it first",
                self.mountpoint.display()
            ),
        }
    }

    /// Replaces the descriptors in the store. If this fails or is cancelled, the next call connects again.
    pub(super) async fn deposit(&mut self, held: &[OwnedFd]) -> Result<()> {
        self.is_deposited = false;
        let channel = match self.channel.take() {
            Some(channel) => channel,
            None => self.connect().await?.0,
        };
        channel.send(Message::Deposit, &borrowed(held)).await?;
        if !matches!(
            timeout(REPLY_TIMEOUT, channel.receive()).await,
            Ok(Some((Message::Deposited, _)))
        ) {
            bail!(
                "the descriptor store at {} has not answered: start it again",
                self.socket.display()
            );
        }
        (self.channel, self.is_deposited) = (Some(channel), true);
        Ok(())
    }

    /// Returns when the store has the descriptors. Is safe to cancel.
    pub(super) async fn ensure(&mut self, held: &[OwnedFd]) {
        for attempt in 1_u64.. {
            if self.is_deposited {
                return;
            }
            if let Err(error) = self.deposit(held).await {
                if attempt.is_power_of_two() {
                    tracing::warn!(
                        error = crate::error::describe(&error),
                        "the mount would end with this process: retrying"
                    );
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Deposits the descriptors again after each restart of the store. Never returns, and is safe to cancel.
    pub(super) async fn keep(&mut self, held: &[OwnedFd]) {
        loop {
            self.ensure(held).await;
            if let Some(channel) = &self.channel {
                while channel.receive().await.is_some() {}
            }
            (self.channel, self.is_deposited) = (None, false);
        }
    }
}
