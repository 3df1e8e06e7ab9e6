//! Backing files for FUSE passthrough. A datanode on this host passes an open descriptor of a block file. The kernel
//! then reads it directly, without verifying checksums.
//!
//! A datanode shares only blocks that it or this client has fully verified. When the content changes, the mount can
//! have the block moved to another file, and modifies the backing file itself ([`SharedBlockFile::detach`]).

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_proto::local::{Detach, LocalRequest, Release, Share, local_request::Body};
use ozone_proto::namespace::{BlockSource, Extent, extent::Source};

use crate::datanodes::Datanodes;
use crate::datanodes::local::{LocalDatanode, LocalReply, SHARE_TIMEOUT};
use crate::error::{BlockError, Result};
use crate::location::BlockRange;

/// Minimum file size for passthrough, in bytes.
pub const MIN_PASSTHROUGH_SIZE: u64 = 1 << 20;

/// Timeout for a datanode to move a block to a new file.
const DETACH_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time that an open waits for a backing file.
const FALLBACK_TIMEOUT: Duration = Duration::from_millis(500);

/// A block file that holds the complete content of one version of a file.
#[derive(Debug)]
pub struct SharedBlockFile {
    datanode: Arc<LocalDatanode>,
    request: LocalRequest,
    file: File,
    released: bool,
}

/// The outcome of a request for a backing file.
#[derive(Debug)]
pub enum ShareOutcome {
    /// The datanode shared the block file.
    Shared(SharedBlockFile),
    /// The datanode will share the file once all of it has been read and verified.
    Unverified,
    /// No datanode on this host offers the content as one file.
    Unavailable,
}

/// Requests a backing file, and gives up in time for the caller to fall back to ordinary reads.
pub(super) async fn share(datanodes: Arc<Datanodes>, range: BlockRange) -> Result<ShareOutcome> {
    if range.offset != 0 || range.secret.is_some() || range.location.scheme.is_some() {
        return Ok(ShareOutcome::Unavailable);
    }
    let outcome = blocking(move || Ok(request_backing_file(&datanodes, &range)));
    let in_time = tokio::time::timeout(FALLBACK_TIMEOUT, outcome).await;
    in_time.unwrap_or(Ok(ShareOutcome::Unavailable))
}

/// Tries the block's datanodes in the same order as reads do.
fn request_backing_file(datanodes: &Datanodes, range: &BlockRange) -> ShareOutcome {
    let location = &range.location;
    let mut outcome = ShareOutcome::Unavailable;
    for member in datanodes.by_preference(location) {
        let datanode = datanodes.local.get(&member.uuid);
        let share = Share {
            length: range.length,
            bcsid: range.bcsid,
            verified: datanodes.verified.has_all(&member.uuid, range),
        };
        let request = location.local_request(Body::Share(share));
        match datanode.call_if_idle(&request, SHARE_TIMEOUT) {
            Ok(LocalReply::Done(Some(file))) => {
                return ShareOutcome::Shared(SharedBlockFile {
                    datanode,
                    request,
                    file,
                    released: false,
                });
            }
            Ok(LocalReply::Done(None)) => {
                tracing::warn!(
                    block = location.name(),
                    "no file descriptor received from the datanode (fd limit?)"
                );
                let release = LocalRequest {
                    body: Some(Body::Release(Release {})),
                    ..request
                };
                let _ = datanode.call(&release, SHARE_TIMEOUT);
            }
            Ok(LocalReply::Refused { reason, unverified }) => {
                tracing::debug!(
                    block = location.name(),
                    reason,
                    "datanode refused to share the block file"
                );
                if unverified {
                    outcome = ShareOutcome::Unverified;
                }
            }
            Err(error) => {
                tracing::trace!(node = member.uuid, %error, "short-circuit socket unavailable");
            }
        }
    }
    outcome
}

impl SharedBlockFile {
    /// Returns the extent that this file backs.
    pub fn extent(&self) -> Extent {
        let (length, bcsid) = match &self.request.body {
            Some(Body::Share(share)) => (share.length, share.bcsid),
            _ => (0, 0),
        };
        let source = BlockSource {
            container: self.request.container as u64,
            local: self.request.local as u64,
            offset: 0,
            bcsid,
            secret: None,
        };
        Extent {
            file_offset: 0,
            length,
            source: Some(Source::Block(source)),
        }
    }

    /// Takes ownership of the file: the datanode moves the block to a new one. Returns a writable descriptor.
    pub fn detach(self: &Arc<Self>) -> BoxFuture<'_, Result<File>> {
        Box::pin(async move {
            let backing = self.clone();
            blocking(move || backing.detach_blocking()).await
        })
    }

    fn detach_blocking(&self) -> Result<File> {
        let failed =
            |error: io::Error| BlockError::unavailable(self.description(), error.to_string());
        // An unlinked file no longer belongs to the datanode.
        if self.file.metadata().map_err(failed)?.nlink() > 0 {
            self.move_block()?;
        }
        let path = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        let writable = OpenOptions::new().read(true).write(true).open(path);
        writable.map_err(failed)
    }

    /// Makes the datanode move the block to a new file.
    fn move_block(&self) -> Result<()> {
        let failed =
            |error: io::Error| BlockError::unavailable(self.description(), error.to_string());
        let detach = self.request_with(Body::Detach(Detach {}));
        if let Ok(LocalReply::Done(_)) = self.datanode.call(&detach, DETACH_TIMEOUT) {
            return Ok(());
        }
        // A restarted datanode has no record of its shared files.
        self.renew()?;
        match self
            .datanode
            .call(&detach, DETACH_TIMEOUT)
            .map_err(failed)?
        {
            LocalReply::Done(_) => Ok(()),
            LocalReply::Refused { reason, .. } => {
                Err(BlockError::unavailable(self.description(), reason))
            }
        }
    }

    /// Requests the file again, and checks that it is the same one.
    fn renew(&self) -> Result<()> {
        let failed =
            |error: io::Error| BlockError::unavailable(self.description(), error.to_string());
        let mut request = self.request.clone();
        if let Some(Body::Share(share)) = &mut request.body {
            share.verified = true;
        }
        let file = match self
            .datanode
            .call(&request, SHARE_TIMEOUT)
            .map_err(failed)?
        {
            LocalReply::Done(Some(file)) => file,
            LocalReply::Done(None) => {
                return Err(BlockError::protocol(
                    self.description(),
                    "no file descriptor received",
                ));
            }
            LocalReply::Refused { reason, .. } => {
                return Err(BlockError::unavailable(self.description(), reason));
            }
        };
        let identity = |file: &File| file.metadata().map(|m| (m.dev(), m.ino()));
        match identity(&file).map_err(failed)? == identity(&self.file).map_err(failed)? {
            true => Ok(()),
            false => Err(BlockError::unavailable(
                self.description(),
                "the block has moved to another file",
            )),
        }
    }

    fn request_with(&self, body: Body) -> LocalRequest {
        LocalRequest {
            body: Some(body),
            token: String::new(),
            ..self.request
        }
    }

    fn description(&self) -> String {
        let (container, local) = (self.request.container, self.request.local);
        format!(
            "file of block {container}:{local} of datanode {}",
            self.datanode.uuid()
        )
    }
}

impl AsFd for SharedBlockFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl SharedBlockFile {
    /// Releases the file. Once this returns, the datanode may modify or delete the block.
    pub async fn release(mut self) {
        let release = self.release_task();
        self.released = true;
        if let Err(panic) = tokio::task::spawn_blocking(release).await {
            tracing::debug!(%panic, "cannot release a backing file");
        }
    }

    fn release_task(&self) -> impl FnOnce() + Send + 'static {
        let (datanode, request) = (
            self.datanode.clone(),
            self.request_with(Body::Release(Release {})),
        );
        move || {
            // A closed connection has released the file already.
            if datanode.is_connected()
                && let Err(error) = datanode.call(&request, SHARE_TIMEOUT)
            {
                tracing::debug!(%error, "cannot release a backing file");
            }
        }
    }
}

impl Drop for SharedBlockFile {
    fn drop(&mut self) {
        if self.released {
            return;
        }
        let release = self.release_task();
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(release)),
            Err(_) => release(),
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| {
        Err(BlockError::unavailable(
            "client worker thread",
            error.to_string(),
        ))
    })
}
