//! Short-circuit writes. If the only datanode of a pipeline is on this host, the client writes the chunks of a large
//! block directly to the block file and reports them in `PutBlock`. This avoids the network stack and three copies.
//!
//! The start of a block always goes over the network, so that only long streams request the file. After any refusal,
//! the client sends the uncommitted chunks and all later ones over the network.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use ozone_common::disk::{DiskFile, RealDisk, UNCACHED_WRITE_OFFSET, is_direct_io_aligned};
use ozone_proto::local::{LocalRequest, OpenForWrite, local_request::Body};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::datanodes::Datanodes;
use crate::datanodes::local::{LocalDatanode, LocalReply, SHARE_TIMEOUT};
use crate::location::LocatedBlock;

/// How the next chunks of a block are written.
#[derive(Debug)]
pub(super) enum ShortCircuit {
    /// Over the network. The block file may be requested later.
    NotRequested,
    Requested(AbortOnDropHandle<io::Result<Arc<WritableBlockFile>>>),
    /// Directly to the block file.
    InPlace(Arc<WritableBlockFile>),
    /// Over the network, for the rest of the block.
    Never,
}

/// A block file that this client may write to.
#[derive(Debug)]
pub(super) struct WritableBlockFile {
    file: Arc<dyn DiskFile>,
    /// Serializes the writes.
    write_lock: Arc<Semaphore>,
}

/// A running short-circuit write of one chunk.
pub(super) type LocalWrite = AbortOnDropHandle<io::Result<()>>;

impl ShortCircuit {
    pub(super) fn new(location: &LocatedBlock) -> Self {
        match location.members.len() {
            1 => Self::NotRequested,
            _ => Self::Never,
        }
    }

    /// Whether to request the file now that the block has `length` bytes.
    pub(super) fn is_due(&self, length: u64) -> bool {
        matches!(self, Self::NotRequested)
            && length >= UNCACHED_WRITE_OFFSET
            && is_direct_io_aligned(length, 0)
    }

    /// Requests the block file if that is due, and waits for the reply. Cancel safe.
    pub(super) async fn prepare(
        &mut self,
        datanodes: &Datanodes,
        location: &LocatedBlock,
        length: u64,
    ) {
        if self.is_due(length) {
            *self = Self::start_request(datanodes, location);
        }
        if let Self::Requested(task) = self {
            *self = match task.await {
                Ok(Ok(file)) => Self::InPlace(file),
                Ok(Err(error)) if error.kind() == io::ErrorKind::ResourceBusy => Self::NotRequested,
                other => {
                    tracing::debug!(
                        block = location.name(),
                        ?other,
                        "short-circuit write unavailable: using the network"
                    );
                    Self::Never
                }
            };
        }
    }

    fn start_request(datanodes: &Datanodes, location: &LocatedBlock) -> Self {
        let datanode = datanodes.local.get(&location.members[0].uuid);
        let request = location.local_request(Body::OpenForWrite(OpenForWrite {}));
        let task =
            tokio::task::spawn_blocking(move || WritableBlockFile::open(&datanode, &request));
        Self::Requested(AbortOnDropHandle::new(task))
    }

    /// Returns the file for the next chunk, if the short circuit is active.
    pub(super) fn file(&self) -> Option<&Arc<WritableBlockFile>> {
        match self {
            Self::InPlace(file) => Some(file),
            _ => None,
        }
    }

    /// Releases the file, so that the datanode may close it.
    pub(super) fn end(&mut self) {
        if !matches!(self, Self::Never) {
            *self = Self::NotRequested;
        }
    }
}

impl WritableBlockFile {
    fn open(datanode: &LocalDatanode, request: &LocalRequest) -> io::Result<Arc<Self>> {
        match datanode.request_file(request, SHARE_TIMEOUT)? {
            LocalReply::Done(Some(file)) => Ok(Arc::new(Self {
                file: RealDisk::opened(file),
                write_lock: Arc::new(Semaphore::new(1)),
            })),
            LocalReply::Done(None) => Err(io::Error::other("no file descriptor received")),
            LocalReply::Refused { reason, .. } => Err(io::Error::other(reason)),
        }
    }

    /// Starts to write a chunk. The write fails with `Interrupted` if the file is released first.
    pub(super) fn start_write(self: &Arc<Self>, data: Bytes, offset: u64) -> LocalWrite {
        let (file, write_lock) = (Arc::downgrade(self), self.write_lock.clone());
        AbortOnDropHandle::new(tokio::spawn(async move {
            let permit = write_lock.acquire_owned().await.map_err(io::Error::other)?;
            let write = move || {
                let _permit = permit;
                let file = file.upgrade().ok_or(io::ErrorKind::Interrupted)?;
                file.file.write_uncached(&data, offset)
            };
            tokio::task::spawn_blocking(write).await?
        }))
    }
}
