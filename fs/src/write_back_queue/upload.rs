//! The upload of queued content that is too large to be stored inline.
//!
//! It starts at `close`, and the batch waits for it. The part keeps the bytes, and sends them inline if the upload
//! fails. Acknowledged content therefore needs no datanode, and a hanging one delays the queue only for [`TIMEOUT`].

use std::time::Duration;

use ozone_client::FileWriter;
use ozone_common::request::carry;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::vfs::dirty::Piece;
use crate::wire::Extent;

/// Allows for the switch from a paused datanode to the others, and is well below the time limit of a recall.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Durable extents, and the writer that keeps their blocks allocated until they are committed.
type Stored = (Vec<Extent>, FileWriter);

/// An upload under one session. Dropping it releases the blocks.
pub(crate) struct Upload {
    session: u64,
    running: Option<AbortOnDropHandle<Option<Stored>>>,
    stored: Option<Stored>,
}

impl Upload {
    /// Starts to write `pieces` with a writer of `session`.
    pub(crate) fn start(
        runtime: &Handle,
        (session, mut writer): (u64, FileWriter),
        pieces: Vec<Piece>,
    ) -> Self {
        let store = async move {
            for (offset, bytes) in pieces {
                writer.write(offset, bytes).await?;
            }
            Ok::<_, ozone_client::ClientError>((writer.flush().await?, writer))
        };
        let bounded = async move {
            let stored = tokio::time::timeout(TIMEOUT, store).await.ok()?;
            stored
                .inspect_err(|error| tracing::debug!(%error, "an upload failed"))
                .ok()
        };
        Self {
            session,
            running: Some(AbortOnDropHandle::new(runtime.spawn(carry(bounded)))),
            stored: None,
        }
    }

    /// Waits for the end of the upload. Returns `None` if it failed, or if its blocks do not belong to `session`.
    pub(crate) async fn extents(&mut self, session: u64) -> Option<Vec<Extent>> {
        if let Some(running) = self.running.take() {
            self.stored = running.await.ok().flatten();
        }
        let (extents, _) = self.stored.as_ref()?;
        (session == self.session).then(|| extents.clone())
    }
}
