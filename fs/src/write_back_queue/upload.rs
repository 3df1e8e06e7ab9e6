//! The upload of queued content that is too large to be stored inline.
//!
//! It starts at `close`, and the batch waits for it. The upload keeps the bytes, and returns them inline if it
//! fails. Acknowledged content therefore needs no datanode, and a hanging one delays the queue only for [`TIMEOUT`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_client::{ClientError, FileWriter, inline_extents};
use ozone_common::request::carry;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::cache::write_buffer::dirty_map::Piece;
use crate::wire::{self, Extent};
use crate::write_back_queue::WRITE_BACK_AGE;

/// A change waits this long in the queue anyway, unless a program or another client asks for it.
const TIMEOUT: Duration = WRITE_BACK_AGE;

/// Durable extents, and the writer that keeps their blocks allocated until they are committed.
type Stored = (Vec<Extent>, FileWriter);

/// An upload under one session. Dropping it releases the blocks.
pub(crate) struct Upload {
    session: u64,
    pieces: Vec<Piece>,
    running: Option<AbortOnDropHandle<Option<Stored>>>,
    stored: Option<Stored>,
}

impl Upload {
    /// Starts to write `pieces` with a writer of `session`. Sets `failed` if that fails.
    pub(crate) fn start(
        runtime: &Handle,
        (session, mut writer): (u64, FileWriter),
        pieces: Vec<Piece>,
        failed: Arc<AtomicBool>,
    ) -> Self {
        let to_send = pieces.clone();
        let bounded = async move {
            let error = match tokio::time::timeout(TIMEOUT, store(&mut writer, to_send)).await {
                Ok(Ok(extents)) => return Some((extents, writer)),
                Ok(Err(error)) => error.to_string(),
                Err(elapsed) => elapsed.to_string(),
            };
            if !failed.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    error,
                    "cannot upload a closed file: the OM stores it, and closes wait for datanodes"
                );
            }
            None
        };
        Self {
            session,
            pieces,
            running: Some(AbortOnDropHandle::new(runtime.spawn(carry(bounded)))),
            stored: None,
        }
    }

    /// Waits for the end of the upload. Returns inline extents if it failed, or if its blocks do not belong to `session`.
    pub(super) async fn extents(&mut self, session: u64) -> Vec<Extent> {
        if let Some(running) = self.running.take() {
            self.stored = running.await.ok().flatten();
        }
        match &self.stored {
            Some((extents, _)) if session == self.session => return extents.clone(),
            Some(_) => {
                tracing::info!("an upload has expired with its session: the OM stores the file")
            }
            None => {}
        }
        inline_extents(self.pieces.clone())
    }
}

/// Makes `pieces` and all earlier data of `writer` durable, and returns their extents.
pub(crate) async fn store(
    writer: &mut FileWriter,
    pieces: Vec<Piece>,
) -> std::result::Result<Vec<wire::Extent>, ClientError> {
    for (offset, bytes) in pieces {
        writer.write(offset, bytes).await?;
    }
    writer.flush().await
}
