//! Reads blocks through a local cache (docs/design/caching.md).
//!
//! A page is the part of an extent between two multiples of [`PAGE_BYTES`] in its file. Its key is its address in the block.
//! The bytes at an address never change, so pages need no invalidation. They hold the stored bytes, which may be encrypted.
//! A page has whole windows of authenticated content, so two pages may overlap.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all, try_join_all};
use ozone_blockio::{BlockError, BlockRange, BlockReader, Datanodes, join};

use super::extent_map::Piece;
use crate::timesheet::Waiting;

/// Maximum content of a page.
pub const PAGE_BYTES: u64 = 128 << 10;

type BlockResult = Result<Vec<Bytes>, BlockError>;

/// Identifies the content of a page within a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PageKey(pub(super) [u64; 5]);

impl PageKey {
    /// The file's birth time is part of the key, because a cluster that was restored from a backup allocates block ids again.
    pub(super) fn new(range: &BlockRange, birth_ns: u64) -> Self {
        let (block, offset) = (range.location.source(), range.offset);
        Self([block.container, block.local, offset, range.length, birth_ns])
    }

    /// Returns the encoding, which outlives the process.
    pub fn bytes(self) -> impl Iterator<Item = u8> {
        self.0.into_iter().flat_map(u64::to_be_bytes)
    }
}

/// Keeps the pages of one cluster. It may lose any page, but never returns other bytes than it was given.
pub trait PageStore: Debug + Send + Sync {
    /// Whether the store is in service. Otherwise reads bypass it.
    fn is_open(&self) -> bool;
    /// Whether [`get`](Self::get) is likely to find the page. Does no I/O.
    fn contains(&self, key: PageKey) -> bool;
    /// Returns a page.
    fn get(&self, key: PageKey) -> BoxFuture<'_, Option<Bytes>>;
    /// Offers a page.
    fn put(&self, key: PageKey, page: Bytes) -> BoxFuture<'_, ()>;
}

/// Extends a range of a file to whole pages.
pub(super) fn widen(range: &Range<u64>) -> Range<u64> {
    range.start / PAGE_BYTES * PAGE_BYTES..range.end.div_ceil(PAGE_BYTES).saturating_mul(PAGE_BYTES)
}

/// Pairs consecutive pieces, which begin at `start`, with their ranges in the file.
pub(super) fn place(mut start: u64, pieces: Vec<Piece>) -> Vec<(Range<u64>, Piece)> {
    let placed = |piece: Piece| {
        let length = match &piece {
            Piece::Hole(length) => *length,
            Piece::Inline(data) => data.len() as u64,
            Piece::Block(range) => range.length,
        };
        start += length;
        (start - length..start, piece)
    };
    pieces.into_iter().map(placed).collect()
}

/// Consecutive pages of one extent.
pub(super) struct Pages {
    range: BlockRange,
    /// Each key with its part of the content.
    pages: Vec<(PageKey, Range<u64>)>,
}

impl Pages {
    /// Splits `range`, which a file has at `file_offset`.
    pub(super) fn new(range: BlockRange, file_offset: u64, birth_ns: u64) -> Self {
        let (mut pages, mut done) = (Vec::new(), 0);
        while done < range.length {
            let length = (PAGE_BYTES - (file_offset + done) % PAGE_BYTES).min(range.length - done);
            let key = PageKey::new(&range.part(done, length), birth_ns);
            pages.push((key, done..done + length));
            done += length;
        }
        Self { range, pages }
    }

    /// Returns the decrypted content. Each run of missing pages costs one request.
    pub(super) async fn read(&self, store: &dyn PageStore, blocks: &BlockReader) -> BlockResult {
        let lookups: Vec<_> = self.pages.iter().map(|(key, _)| store.get(*key)).collect();
        let found = join_all(lookups).await;
        let (mut reads, mut next) = (Vec::new(), 0);
        for run in found.chunk_by(|a, b| a.is_some() == b.is_some()) {
            let cached: Option<Vec<Bytes>> = run.iter().cloned().collect();
            let indexes = next..next + run.len();
            next = indexes.end;
            reads.push(async move {
                if let Some(content) = cached.and_then(|it| self.decrypt(indexes.start, it)) {
                    return BlockResult::Ok(content);
                }
                let waiting = Waiting::for_datanodes();
                let stored = blocks.read(&self.part(indexes.clone()).stored()).await?;
                drop(waiting);
                self.fill(store, blocks, indexes, stored).await
            });
        }
        Ok(try_join_all(reads).await?.concat())
    }

    /// Returns the range of some pages.
    fn part(&self, indexes: Range<usize>) -> BlockRange {
        let pages = &self.pages[indexes];
        self.range.part(
            pages.first().map_or(0, |(_, range)| range.start),
            pages.iter().map(|(_, range)| range.end - range.start).sum(),
        )
    }

    /// Returns the content of the pages from the index `first` on, unless one fails authentication.
    fn decrypt(&self, first: usize, pages: Vec<Bytes>) -> Option<Vec<Bytes>> {
        let mut content = Vec::with_capacity(pages.len());
        for (page, index) in pages.into_iter().zip(first..) {
            content.extend(self.part(index..index + 1).decrypt(vec![page])?);
        }
        Some(content)
    }

    /// Offers the fetched bytes of some pages to the store if they are authentic, and returns their content.
    async fn fill(
        &self,
        store: &dyn PageStore,
        blocks: &BlockReader,
        indexes: Range<usize>,
        stored: Vec<Bytes>,
    ) -> BlockResult {
        let range = self.part(indexes.clone());
        let fetched = range.stored();
        let whole = join(stored, fetched.length as usize);
        let Some(content) = range.decrypt(vec![whole.clone()]) else {
            return blocks.find_authentic(&range).await;
        };
        for index in indexes {
            let page = self.part(index..index + 1).stored();
            let from = (page.offset - fetched.offset) as usize;
            store
                .put(
                    self.pages[index].0,
                    whole.slice(from..from + page.length as usize),
                )
                .await;
        }
        Ok(content)
    }
}

/// Like [`BlockReader::read_many`], but requests only the extents that the store lacks.
pub(super) fn read_many(
    store: &Arc<dyn PageStore>,
    datanodes: &Arc<Datanodes>,
    extents: Vec<Pages>,
) -> Vec<BoxFuture<'static, BlockResult>> {
    let is_missing = |extent: &Pages| !extent.pages.iter().any(|(key, _)| store.contains(*key));
    let extents: Vec<_> = extents
        .into_iter()
        .map(|extent| (is_missing(&extent), extent))
        .collect();
    let missing = extents.iter().filter(|(is_missing, _)| *is_missing);
    let ranges = missing.map(|(_, extent)| extent.range.stored());
    let mut fetches = BlockReader::new(datanodes.clone())
        .read_many(ranges.collect())
        .into_iter();
    let read = |(is_missing, extent): (bool, Pages)| {
        let fetch = if is_missing { fetches.next() } else { None };
        let (store, datanodes) = (store.clone(), datanodes.clone());
        let read = async move {
            let (blocks, all) = (BlockReader::new(datanodes), 0..extent.pages.len());
            match fetch {
                Some(fetch) => {
                    let waiting = Waiting::for_datanodes();
                    let stored = fetch.await?;
                    drop(waiting);
                    extent.fill(&*store, &blocks, all, stored).await
                }
                None => extent.read(&*store, &blocks).await,
            }
        };
        read.boxed()
    };
    extents.into_iter().map(read).collect()
}
