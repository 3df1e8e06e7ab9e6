//! Gathers ranges of many blocks in one buffer. Each block is read in ascending order, from this datanode if possible.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_blockio::Datanodes;
use ozone_blockio::{BlockError, BlockRange, BlockReader, LocatedBlock, join};
use ozone_proto::hdds::Pipeline;
use ozone_proto::hdds::datanode::{CopyRange, CopySource, DatanodeBlockId, Result as Code};
use ozone_proto::namespace::{BlockLocation, Secret};
use ozone_rpc::load::Work;

use crate::container::on_container;
use crate::error::{OpError, OpResult};
use crate::storage::Storage;
use crate::volume::Lane;

/// The limits of one request, which is one unit of disk work. Each range may cost a seek.
pub(crate) const MAX_RANGES: usize = 64;
pub(crate) const MAX_BYTES: u64 = 2 << 20;

const CONCURRENT_READS: usize = 4;

/// One read of a source.
#[derive(Default)]
struct Batch {
    source: usize,
    ranges: Vec<Range<u64>>,
    /// The offset of each range in the buffer.
    targets: Vec<usize>,
    bytes: u64,
}

fn plan(ranges: Vec<(CopyRange, usize)>) -> Vec<Batch> {
    let mut pieces = Vec::new();
    for (range, mut target) in ranges {
        for skip in (0..range.length).step_by(MAX_BYTES as usize) {
            let length = MAX_BYTES.min(range.length - skip);
            pieces.push((range.source as usize, range.offset + skip, length, target));
            target += length as usize;
        }
    }
    pieces.sort_unstable();
    let mut batches: Vec<Batch> = Vec::new();
    for (source, offset, length, target) in pieces {
        let open = batches.pop_if(|it| {
            it.source == source && it.ranges.len() < MAX_RANGES && it.bytes + length <= MAX_BYTES
        });
        let mut batch = open.unwrap_or(Batch {
            source,
            ..Batch::default()
        });
        batch.ranges.push(offset..offset + length);
        batch.targets.push(target);
        batch.bytes += length;
        batches.push(batch);
    }
    batches
}

/// Reads blocks for copies and for virtual blocks, wherever they are.
pub(crate) struct Gatherer {
    storage: Arc<Storage>,
    datanodes: Arc<Datanodes>,
}

impl Gatherer {
    pub(crate) fn new(storage: Arc<Storage>, datanodes: Arc<Datanodes>) -> Self {
        Self { storage, datanodes }
    }

    /// Returns the connections over which this datanode reads and copies blocks as a client.
    pub(crate) fn datanodes(&self) -> &Arc<Datanodes> {
        &self.datanodes
    }

    /// Copies each of `ranges`, verified, to its offset in `buffer`.
    pub(crate) async fn gather(
        &self,
        sources: &[CopySource],
        ranges: Vec<(CopyRange, usize)>,
        buffer: &mut [u8],
    ) -> OpResult<()> {
        let (mut waiting, mut running) = (plan(ranges).into_iter(), FuturesUnordered::new());
        loop {
            for batch in waiting.by_ref().take(CONCURRENT_READS - running.len()) {
                running.push(self.read(&sources[batch.source], batch));
            }
            let Some(done) = running.next().await else {
                return Ok(());
            };
            let (batch, mut data) = done?;
            for (range, target) in batch.ranges.iter().zip(batch.targets) {
                let piece = data.split_to((range.end - range.start) as usize);
                buffer[target..][..piece.len()].copy_from_slice(&piece);
            }
        }
    }

    /// Returns content whose gathered bytes have failed authentication, from another copy.
    pub(crate) async fn find_authentic(
        &self,
        source: &CopySource,
        secret: Secret,
        offset: u64,
        length: u64,
    ) -> OpResult<Bytes> {
        let range = BlockRange {
            location: located(source)?,
            offset,
            length,
            bcsid: source.block_id.block_commit_sequence_id(),
            secret: Some(secret),
        };
        let reader = BlockReader::new(self.datanodes.clone());
        let pieces = reader.find_authentic(&range).await.map_err(failed)?;
        Ok(join(pieces, length as usize))
    }

    async fn read(&self, source: &CopySource, batch: Batch) -> OpResult<(Batch, Bytes)> {
        let id = source.block_id;
        match self.read_local(id, batch.ranges.clone()).await {
            Ok(data) => return Ok((batch, data)),
            Err(error) if error.code == Code::RangeTrimmed => return Err(error),
            Err(error) => tracing::trace!(%error, "reading a block from another replica"),
        }
        let block = located(source)?;
        let data = ozone_blockio::read_ranges(
            &self.datanodes,
            &block,
            id.block_commit_sequence_id(),
            &batch.ranges,
        )
        .await;
        Ok((batch, data.map_err(failed)?))
    }

    /// Reads from the replica on this datanode, and starts the repair of damage that it finds.
    pub(crate) async fn read_local(
        &self,
        block: DatanodeBlockId,
        ranges: Vec<Range<u64>>,
    ) -> OpResult<Bytes> {
        let container = self.storage.containers().holder_of(&block)?;
        let (local, bcsid) = (block.local_id, block.block_commit_sequence_id());
        let bytes = Work::Read(ranges.iter().map(|it| it.end - it.start).sum());
        self.storage
            .traffic()
            .count_on_disk(container.volume(), bytes);
        let gap = container.missing_from(local);
        let read = on_container(&container, Lane::Read, move |c| {
            c.read_ranges(local, bcsid, &ranges)
        })
        .await;
        if container.missing_from(local) != gap {
            self.storage.report_damage(container.id());
        }
        read
    }
}

pub(crate) fn located(source: &CopySource) -> OpResult<Arc<LocatedBlock>> {
    LocatedBlock::new(&location(
        source.block_id,
        source.pipeline.clone(),
        source.token.clone(),
    ))
    .map(Arc::new)
    .map_err(failed)
}

pub(crate) fn location(
    id: DatanodeBlockId,
    pipeline: Option<Pipeline>,
    token: String,
) -> BlockLocation {
    BlockLocation {
        container: id.container_id.cast_unsigned(),
        local: id.local_id.cast_unsigned(),
        pipeline,
        token,
    }
}

pub(crate) fn failed(error: BlockError) -> OpError {
    let code = match error {
        BlockError::Datanode { result, .. } => result,
        _ => Code::IoException,
    };
    OpError::new(code, error.to_string())
}
