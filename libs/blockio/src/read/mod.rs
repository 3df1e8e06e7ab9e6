//! Reads of blocks.

mod merge;
mod peer;
mod ranges;
mod replicas;
mod short_circuit;
mod striped;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use ozone_common::checksum::crc32c;
use ozone_proto::hdds::datanode::ChunkInfo;

use crate::buffers::join;
use crate::crc;
use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::{BlockRange, LocatedBlock};
use short_circuit::LocalFileCache;
use striped::StripedBlock;

pub use peer::fetch_from_peer;

/// A shorter range costs little more to read than the checksums of its block.
const MIN_COMPOSED_BYTES: u64 = 256 << 10;

/// Reads the blocks of one file, and keeps a few local block files open. Reads may run concurrently.
#[derive(Debug)]
pub struct BlockReader {
    datanodes: Arc<Datanodes>,
    local_files: LocalFileCache,
}

impl BlockReader {
    /// Creates a reader without open files.
    pub fn new(datanodes: Arc<Datanodes>) -> Self {
        Self {
            datanodes,
            local_files: LocalFileCache::default(),
        }
    }

    /// Returns all of `range` from any replica or enough units, verified and decrypted.
    pub async fn read(&self, range: &BlockRange) -> Result<Vec<Bytes>> {
        self.decrypt(range, self.fetch(&range.stored()).await?)
            .await
    }

    /// Returns the CRC-32C of the content of `range`. Reads only the bytes that no stored checksum covers: the edges, or
    /// all of a short or encrypted range. Fails like [`read`](Self::read).
    pub async fn crc32c(&self, range: &BlockRange) -> Result<u32> {
        let mut chunks = Vec::new();
        if range.secret.is_none() && range.length >= MIN_COMPOSED_BYTES {
            // A token for a part of a block admits only reads.
            let listed = read_chunks(&self.datanodes, &range.location, range.bcsid).await;
            chunks = listed.unwrap_or_default();
        }
        let (run, known) = crc::of_windows(&chunks, range.offset..range.offset + range.length);
        let (start, end) = (run.start - range.offset, run.end - range.offset);
        let head = self.extend_crc(0, range.part(0, start)).await?;
        let tail = range.part(end, range.length - end);
        self.extend_crc(crc::append(head, known, end - start), tail)
            .await
    }

    async fn extend_crc(&self, mut sum: u32, range: BlockRange) -> Result<u32> {
        if range.length > 0 {
            for piece in self.read(&range).await? {
                sum = crc::append(sum, crc32c(&piece), piece.len() as u64);
            }
        }
        Ok(sum)
    }

    async fn decrypt(&self, range: &BlockRange, stored: Vec<Bytes>) -> Result<Vec<Bytes>> {
        match range.decrypt(stored) {
            Some(content) => Ok(content),
            None => self.find_authentic(range).await,
        }
    }

    /// Repeats a read that has failed authentication despite its checksums. Tries each replica alone, or a striped block
    /// without each of its units.
    pub fn find_authentic<'a>(
        &'a self,
        range: &'a BlockRange,
    ) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        Box::pin(async move {
            let (block, reason) = (
                range.location.name(),
                "its content fails authentication".to_owned(),
            );
            tracing::error!(
                block,
                offset = range.offset,
                "a copy of an encrypted block fails authentication: trying the others"
            );
            let mut failure = match range.location.has_absent_holders {
                true => BlockError::unavailable(format!("block {block}"), reason),
                false => BlockError::Lost { block, reason },
            };
            for member in &range.location.members {
                let mut location = LocatedBlock::clone(&range.location);
                location.members.retain(|it| match member.unit {
                    Some(_) => it.uuid != member.uuid,
                    None => it.uuid == member.uuid,
                });
                let copy = BlockRange {
                    location: location.into(),
                    ..range.stored()
                };
                match self.fetch(&copy).await.map(|stored| range.decrypt(stored)) {
                    Ok(Some(content)) => return Ok(content),
                    Ok(None) | Err(BlockError::Lost { .. }) => {}
                    Err(error) => failure = error,
                }
            }
            Err(failure)
        })
    }

    async fn fetch(&self, range: &BlockRange) -> Result<Vec<Bytes>> {
        match range.location.scheme {
            Some(scheme) => {
                let block = StripedBlock::new(
                    &self.datanodes,
                    &range.location,
                    scheme,
                    Some(&self.local_files),
                );
                let wanted = range.offset..range.offset + range.length;
                block.read(&[wanted]).boxed().await
            }
            None => replicas::fetch(&self.datanodes, &self.local_files, range).await,
        }
    }

    /// Like [`read`](Self::read) for each range, but adjacent ranges share a request. The results share no memory.
    pub fn read_many(self, ranges: Vec<BlockRange>) -> Vec<BoxFuture<'static, Result<Vec<Bytes>>>> {
        let (reads, indexes) = merge::merge(&Vec::from_iter(ranges.iter().map(BlockRange::stored)));
        let reader = Arc::new(self);
        let start = |range: BlockRange| {
            let reader = reader.clone();
            let read = async move {
                let pieces = reader.fetch(&range).await;
                pieces.map(|pieces| (range.offset, join(pieces, range.length as usize)))
            };
            read.boxed().shared()
        };
        let reads: Vec<_> = reads.into_iter().map(start).collect();
        let part = |(range, index): (BlockRange, usize)| {
            let (reader, read) = (reader.clone(), reads[index].clone());
            let cut = async move {
                let ((start, data), stored) = (read.await?, range.stored());
                let stored = &data[(stored.offset - start) as usize..][..stored.length as usize];
                reader
                    .decrypt(&range, vec![Bytes::copy_from_slice(stored)])
                    .await
            };
            cut.boxed()
        };
        ranges.into_iter().zip(indexes).map(part).collect()
    }

    /// Closes the local block files. Later reads request them again.
    pub fn close_files(&self) {
        self.local_files.close();
    }
}

/// Returns the stored bytes of `ranges`, concatenated, from any replica that has the commit `bcsid`, or enough units.
pub async fn read_ranges(
    datanodes: &Arc<Datanodes>,
    block: &Arc<LocatedBlock>,
    bcsid: u64,
    ranges: &[Range<u64>],
) -> Result<Bytes> {
    let Some(scheme) = block.scheme else {
        return ranges::read(
            datanodes,
            block,
            datanodes.by_preference(block),
            bcsid,
            ranges,
        )
        .await;
    };
    let pieces = StripedBlock::new(datanodes, block, scheme, None)
        .read(ranges)
        .boxed()
        .await?;
    let length = pieces.iter().map(Bytes::len).sum();
    Ok(join(pieces, length))
}

/// Returns the chunks of a block with their checksums, from any replica that has the commit `bcsid`. The chunks of a
/// striped block are the cells of its available data units.
pub async fn read_chunks(
    datanodes: &Arc<Datanodes>,
    block: &Arc<LocatedBlock>,
    bcsid: u64,
) -> Result<Vec<ChunkInfo>> {
    match block.scheme {
        Some(scheme) => Ok(StripedBlock::new(datanodes, block, scheme, None)
            .chunks()
            .boxed()
            .await),
        None => {
            ranges::chunks(
                datanodes,
                block,
                datanodes.by_preference(block),
                block.id(bcsid),
            )
            .await
        }
    }
}
