//! The chunks between their WriteChunk and their PutBlock. If one is forgotten, the PutBlock fails, and the client
//! writes the data to a new block.

use std::collections::BTreeMap;
use std::sync::Arc;

use dashmap::DashMap;
use ozone_proto::hdds::datanode::{ChunkInfo, DatanodeBlockId, Result as Code};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use super::checksums;
use crate::chunk::{Chunk, MAX_CHUNK};
use crate::error::{OpError, OpResult};
use crate::ops::{Sequencer, Turn};

/// Bytes of one disk's chunks that are acknowledged but not written yet. Further chunks wait (backpressure).
const MAX_UNWRITTEN_BYTES: usize = 2 * MAX_CHUNK as usize;
/// A smaller chunk counts as this many bytes, which bounds the number of tasks.
const MIN_CHUNK_COST: u32 = 64 << 10;
/// Number of chunks above which the oldest blocks are evicted. Killed clients leave theirs behind.
const MAX_PENDING: usize = 16_384;

/// The uncommitted chunks of all Hadoop writers.
#[derive(Default)]
pub(crate) struct PendingChunks {
    /// By storage id, so that a hung disk holds up no other. `None` stands for new containers.
    unwritten: DashMap<Option<String>, Arc<Semaphore>>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// By local id and container. Local ids grow with time.
    blocks: BTreeMap<(i64, i64), Block>,
    chunks: usize,
}

#[derive(Default)]
struct Block {
    /// Each request of the client has a stream of its own, so the stream cannot order them.
    sequencer: Sequencer,
    chunks: Vec<Pending>,
}

struct Pending {
    chunk: Chunk,
    /// See [`checksums::digest`].
    digest: u32,
    written: JoinHandle<OpResult<()>>,
}

impl PendingChunks {
    /// Records a chunk, and runs `write` in the background.
    pub(super) async fn start<F>(
        &self,
        id: &DatanodeBlockId,
        disk: Option<String>,
        (chunk, digest): (Chunk, u32),
        write: impl FnOnce(Turn) -> F,
    ) -> OpResult<()>
    where
        F: Future<Output = OpResult<()>> + Send + 'static,
    {
        let share = || Arc::new(Semaphore::new(MAX_UNWRITTEN_BYTES));
        let unwritten = self.unwritten.entry(disk).or_insert_with(share).clone();
        let permit = unwritten
            .acquire_many_owned(chunk.len.max(MIN_CHUNK_COST))
            .await;
        let permit = permit.map_err(|error| OpError::internal(error.to_string()))?;
        let mut table = self.table.lock();
        let block = table
            .blocks
            .entry((id.local_id, id.container_id))
            .or_default();
        let write = write(block.sequencer.enter(id.container_id, id.local_id, false));
        let written = tokio::spawn(async move {
            let _permit = permit;
            write.await
        });
        block.chunks.push(Pending {
            chunk,
            digest,
            written,
        });
        table.chunks += 1;
        if table.chunks > MAX_PENDING
            && let Some((_, oldest)) = table.blocks.pop_first()
        {
            table.chunks -= oldest.chunks.len();
        }
        Ok(())
    }

    /// Waits for the pending chunks of a block, and returns them. Fails unless the client's list ends with them.
    pub(super) async fn finish(
        &self,
        id: &DatanodeBlockId,
        listed: &[ChunkInfo],
    ) -> OpResult<Vec<Chunk>> {
        let pending = self.take(id);
        let last = &listed[listed.len().saturating_sub(pending.len())..];
        if !last
            .iter()
            .map(checksums::digest)
            .eq(pending.iter().map(|it| it.digest))
        {
            let text = format!(
                "the commit of block {}/{} lists other chunks than were written",
                id.container_id, id.local_id
            );
            return Err(OpError::new(Code::ChunkFileInconsistency, text));
        }
        let mut chunks = Vec::with_capacity(pending.len());
        for Pending { chunk, written, .. } in pending {
            written
                .await
                .map_err(|error| OpError::internal(error.to_string()))??;
            chunks.push(chunk);
        }
        Ok(chunks)
    }

    fn take(&self, id: &DatanodeBlockId) -> Vec<Pending> {
        let mut table = self.table.lock();
        let block = table
            .blocks
            .remove(&(id.local_id, id.container_id))
            .unwrap_or_default();
        table.chunks -= block.chunks.len();
        block.chunks
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::chunk::tests::chunk_of;

    #[tokio::test]
    async fn the_chunks_of_a_hung_disk_hold_up_no_other_disk() {
        let (pending, id) = (PendingChunks::default(), DatanodeBlockId::default());
        let starts = |disk: &str| {
            let chunk = (chunk_of(0, b"data"), 0);
            let start = pending.start(&id, Some(disk.to_owned()), chunk, |_| {
                std::future::pending()
            });
            tokio::task::unconstrained(start).now_or_never().is_some()
        };
        while starts("hung") {}
        assert!(starts("healthy"));
    }
}
