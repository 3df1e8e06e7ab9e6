//! Log-structured file writer: data is appended to blocks in write order, regardless of its file offset, and becomes
//! durable with `flush`.
//!
//! The writer keeps data in memory until its pipeline has committed it. When a pipeline fails, the uncommitted chunks
//! are written to a new block. On full disks it retries for as long as garbage collection frees space.
//!
//! Invariant: a block is released only when it receives no more writes and all its extents are committed or abandoned.

mod recovery;
mod retries;
mod runs;
mod striping;
mod width;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use ozone_disk::UNCACHED_WRITE_OFFSET;
use ozone_model::Scheme;
use ozone_proto::namespace::{BlockSource, Extent, Secret, extent::Source};
use tokio::time::Instant;

use crate::datanodes::Datanodes;
use crate::extents::{Overlay, part};
use crate::location::LocatedBlock;
use crate::write::allocator::BlockAllocator;
use crate::write::block::{DurableExtent, Progress};
use crate::write::chunk_builder::{Chunk, ChunkBuilder};
use crate::write::pipeline::PipelineWriter;
use crate::write::route::Route;
use crate::write::target::Target;
use recovery::Event;
use retries::WriteRetries;
use width::Width;

/// Buffered bytes at which a chunk is built.
const CHUNK_MIN: usize = 1 << 20;
/// The chunks of a slow stream are short, because a datanode takes a write of over a second for a stalled disk.
const CHUNKS_PER_RUN: usize = 4;
const PAGE_SIZE: u64 = 4096;

/// Writes new data for one file. The data becomes part of the file when the caller commits the extents from
/// [`flush`](Self::flush) to the OM.
#[derive(Debug)]
pub struct BlockWriter<A: BlockAllocator> {
    datanodes: Arc<Datanodes>,
    allocator: A,
    inline_limit: usize,
    /// The bytes of the same stream that earlier writers store.
    stream_offset: u64,
    width: Width,
    /// The content that the last replicated block has received in a row, in bytes.
    run_length: u64,
    /// Set once the data is known to be erasure coded.
    scheme: Option<Scheme>,
    /// No stripes are written before this time.
    stages_until: Option<Instant>,
    builder: ChunkBuilder,
    /// Chunks to send, oldest first.
    queue: VecDeque<Chunk>,
    /// Open blocks. New chunks go to the last one of their kind.
    blocks: VecDeque<Target>,
    /// Sealed or failed blocks that are not released yet.
    used: Vec<BlockSource>,
    /// The blocks with durable data that the caller has not committed, and the sequence number of their last chunk.
    awaiting_commit: HashMap<(u64, u64), (Arc<LocatedBlock>, u64)>,
    /// The caller has received the extents of all chunks up to this sequence number.
    returned_seq: u64,
    /// The file offset after the last write, and whether a write has started elsewhere during the current block.
    write_end: Option<u64>,
    is_scattered: bool,
    durable: Vec<DurableExtent>,
    /// Bytes in chunks that no pipeline has committed yet.
    uncommitted: usize,
    last_seq: u64,
    retries: WriteRetries,
}

impl<A: BlockAllocator> BlockWriter<A> {
    /// Creates a writer that encrypts its blocks with `secret`, if any. A flush of up to `inline_limit` bytes needs no
    /// block.
    pub fn new(
        datanodes: Arc<Datanodes>,
        allocator: A,
        secret: Option<Secret>,
        inline_limit: usize,
    ) -> Self {
        let mut builder = ChunkBuilder::default();
        if let Some(secret) = secret {
            builder.ensure_encrypted(|| secret);
        }
        Self {
            builder,
            width: Width::new(datanodes.clone()),
            run_length: 0,
            datanodes,
            allocator,
            inline_limit,
            stream_offset: 0,
            scheme: None,
            stages_until: None,
            queue: VecDeque::new(),
            blocks: VecDeque::new(),
            used: Vec::new(),
            awaiting_commit: HashMap::new(),
            returned_seq: 0,
            write_end: None,
            is_scattered: false,
            durable: Vec::new(),
            uncommitted: 0,
            last_seq: 0,
            retries: WriteRetries::new(),
        }
    }

    /// Writes `data` at `file_offset`. Waits while the write window is full. After an error, earlier writes stay
    /// buffered and the next `flush` retries them.
    pub fn write(
        &mut self,
        file_offset: u64,
        mut data: Bytes,
    ) -> BoxFuture<'_, Result<(), A::Error>> {
        Box::pin(async move {
            let mut at = file_offset;
            let previous_end = self.write_end.replace(at.saturating_add(data.len() as u64));
            if !self.is_scattered && previous_end.is_some_and(|end| end != at) {
                // After a truncation, the whole block is garbage: keep new data out of it.
                self.is_scattered = true;
                self.seal_if_due();
            }
            while !data.is_empty() {
                self.allocator.check()?;
                self.wait_for_window().await?;
                self.update_scheme(at, data.len()).await?;
                let piece = data.split_to(self.piece(at, data.len()));
                let length = piece.len();
                self.builder.push(at, piece);
                at += length as u64;
                if self.builder.room(at, self.chunk_min()) == 0 {
                    self.seal_chunk();
                    self.advance(false).await?;
                }
            }
            Ok(())
        })
    }

    /// Declares that other writers store the first `offset` bytes of the same stream. Datanodes cache only the start of
    /// a stream.
    pub fn set_stream_offset(&mut self, offset: u64) {
        self.stream_offset = offset;
    }

    fn is_uncached(&self) -> bool {
        self.stream_offset >= UNCACHED_WRITE_OFFSET
    }

    /// Makes the next flush write a block, however little data is buffered.
    pub fn avoid_inline(&mut self) {
        self.seal_chunk();
    }

    /// Makes all written data durable on the datanodes, and returns the new extents to commit. A small flush
    /// returns inline extents instead. After an error, the data stays buffered and the next flush retries it.
    pub fn flush(&mut self) -> BoxFuture<'_, Result<Vec<Extent>, A::Error>> {
        Box::pin(async move {
            self.allocator.check()?;
            let sent_before = self.uncommitted > 0 || !self.durable.is_empty();
            if !sent_before && self.builder.len() <= self.inline_limit {
                return Ok(self.builder.take_inline());
            }
            self.seal_chunk();
            while self.uncommitted > 0 {
                self.advance(true).await?;
                self.wait().await?;
            }
            Ok(self.take_durable())
        })
    }

    /// Encrypts all further chunks. Calls `draw` if the writer has no secret yet.
    pub fn ensure_encrypted(&mut self, draw: impl FnOnce() -> Secret) {
        self.builder.ensure_encrypted(draw);
    }

    /// Stores the `(file offset, data)` pairs of several files next to each other, and returns the durable extents of
    /// each file. The writer must have no other data. All files get the same secret.
    pub async fn store_files(
        &mut self,
        files: &[Vec<(u64, Bytes)>],
    ) -> Result<Vec<Vec<Extent>>, A::Error> {
        // A gap begins a new run, so that no two files share a window.
        let (mut at, gap) = (0, u64::from(self.builder.has_tags()));
        for pieces in files {
            for (_, data) in pieces {
                self.write(at, data.clone()).await?;
                at += data.len() as u64;
            }
            at += gap;
        }
        self.avoid_inline();
        let stored = self.flush().await?;
        let (mut maps, mut from) = (Vec::new(), 0);
        for pieces in files {
            let mut map = Overlay::default();
            for (file_offset, data) in pieces {
                let to = from + data.len() as u64;
                for mut extent in stored.iter().filter_map(|extent| part(extent, from, to)) {
                    extent.file_offset = file_offset + (extent.file_offset - from);
                    map.put(extent);
                }
                from = to;
            }
            from += gap;
            maps.push(map.into_extents());
        }
        Ok(maps)
    }

    /// Handles the replies that have arrived, and sends the requests that are due. With `is_urgent`, a block commits as
    /// soon as all its chunks are stored. Unlike [`flush`](Self::flush), it waits only for new blocks and after failures.
    pub fn proceed(&mut self, is_urgent: bool) -> BoxFuture<'_, Result<(), A::Error>> {
        Box::pin(async move {
            self.allocator.check()?;
            self.advance(false).await?;
            self.put(is_urgent);
            Ok(())
        })
    }

    /// Waits until [`proceed`](Self::proceed) has more to do, and forever if no request is in flight. Cancel safe.
    pub fn next_reply(&mut self) -> BoxFuture<'_, Result<(), A::Error>> {
        match self.blocks.iter().any(|block| block.is_waiting()) {
            true => Box::pin(self.wait()),
            false => Box::pin(std::future::pending()),
        }
    }

    /// Whether a block has chunks that are not durable. Data that completes no chunk or stripe needs a flush instead.
    pub fn is_sending(&self) -> bool {
        self.blocks.iter().any(|block| block.has_uncommitted())
    }

    /// Whether a write of so many `bytes` fits into the write window.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.uncommitted + bytes <= self.window()
    }

    /// Records that the OM has committed all extents returned so far, and releases the blocks that are done. The OM
    /// collects garbage only in released blocks.
    pub fn committed(&mut self) {
        self.awaiting_commit
            .retain(|_, (_, seq)| *seq > self.returned_seq);
        self.seal_if_due();
    }

    /// Returns the allocator.
    pub fn allocator(&self) -> &A {
        &self.allocator
    }

    /// Returns the location of a block with extents that a flush has returned, and that are not committed yet.
    pub fn location(&mut self, block: &BlockSource) -> Option<&mut Arc<LocatedBlock>> {
        let found = self
            .awaiting_commit
            .get_mut(&(block.container, block.local));
        found.map(|(location, _)| location)
    }

    /// Whether dropping the writer would release a block.
    pub fn has_blocks(&self) -> bool {
        !self.blocks.is_empty() || !self.used.is_empty()
    }

    fn seal_if_due(&mut self) {
        for block in &mut self.blocks {
            block.seal_if_due(self.is_scattered);
        }
        self.retire();
        self.release_used();
    }

    fn release_used(&mut self) {
        let (kept, done): (Vec<BlockSource>, Vec<BlockSource>) = std::mem::take(&mut self.used)
            .into_iter()
            .partition(|block| {
                self.awaiting_commit
                    .contains_key(&(block.container, block.local))
            });
        self.used = kept;
        if !done.is_empty() {
            self.allocator.finished(done);
        }
    }

    /// Returns the sequence number below which all chunks are durable.
    fn first_uncommitted(&self) -> u64 {
        let sent = self
            .blocks
            .iter()
            .filter_map(|block| block.first_uncommitted());
        let waiting = self.queue.front().map(|chunk| chunk.seq);
        sent.chain(waiting).min().unwrap_or(u64::MAX)
    }

    /// Whether [`take_durable`](Self::take_durable) has a result.
    pub fn has_durable(&self) -> bool {
        let first = self.first_uncommitted();
        self.durable.iter().any(|durable| durable.seq < first)
    }

    /// Returns the new extents of the durable prefix in write order. Later chunks may be durable in other blocks, but a
    /// crash after their commit would leave a hole.
    pub fn take_durable(&mut self) -> Vec<Extent> {
        self.assert_invariants();
        let first = self.first_uncommitted();
        self.durable.sort_by_key(|durable| durable.seq);
        let count = self.durable.partition_point(|durable| durable.seq < first);
        let mut overlay = Overlay::default();
        for durable in self.durable.drain(..count) {
            self.returned_seq = durable.seq;
            overlay.put(durable.extent);
        }
        overlay.into_extents()
    }

    /// Returns the number of written bytes that are not durable yet, plus their parity in memory.
    pub fn pending(&self) -> usize {
        let parity = self.blocks.iter().map(|block| match block {
            Target::Striped(block) => block.parity_bytes(),
            Target::Replicated(_) => 0,
        });
        self.builder.len() + self.uncommitted + parity.sum::<usize>()
    }

    /// Returns the block offset of the next written byte, assuming that it fits in the current block. A stream that
    /// keeps this offset page-aligned bypasses the page cache.
    pub fn block_offset(&self) -> u64 {
        if self.builder.has_tags() {
            // The writer aligns its chunks itself.
            return 0;
        }
        let queued: usize = self.queue.iter().map(|chunk| chunk.data.len()).sum();
        let block = match self.blocks.back() {
            Some(Target::Replicated(block)) if self.scheme.is_none() => {
                block.next_offset().unwrap_or(0)
            }
            // Every cell is aligned in its unit.
            _ => 0,
        };
        let offset = block + (queued + self.builder.len()) as u64;
        // The blocks of a wide stream agree only in their offsets within a page.
        if self.is_wide() {
            offset % PAGE_SIZE
        } else {
            offset
        }
    }

    /// Releases the blocks and discards unflushed data, like dropping the writer. Call it only after committing or
    /// abandoning the extents: the OM frees released blocks that no file refers to.
    pub async fn close(self) {
        drop(self);
    }

    fn assert_invariants(&self) {
        let queued = self.queue.iter().map(|chunk| chunk.data.len());
        let sent = self.blocks.iter().map(|block| block.uncommitted_bytes());
        debug_assert_eq!(
            queued.chain(sent).sum::<usize>(),
            self.uncommitted,
            "every uncommitted chunk must be in the queue or in exactly one block"
        );
        debug_assert!(
            self.queue.iter().is_sorted_by(|a, b| a.seq < b.seq),
            "queued chunks are out of order"
        );
    }

    fn chunk_max(&self) -> usize {
        let block = usize::try_from(self.datanodes.config.max_block_size).unwrap_or(usize::MAX);
        self.datanodes.config.chunk_size.min(block).max(1)
    }

    fn chunk_min(&self) -> usize {
        let replicated = CHUNK_MIN.min(self.chunk_max());
        self.scheme.map_or(replicated, |it| it.cell() as usize)
    }

    /// Returns how many of `length` bytes go into the current chunk. A large write becomes a chunk without a copy.
    fn piece(&self, file_offset: u64, length: usize) -> usize {
        let is_whole = self.builder.is_empty()
            && !self.builder.has_tags()
            && self.scheme.is_none()
            && length >= self.chunk_min();
        let limit = if is_whole {
            self.chunk_max().min(self.run() / CHUNKS_PER_RUN)
        } else {
            self.chunk_min()
        };
        length.min(self.builder.room(file_offset, limit))
    }

    fn seal_chunk(&mut self) {
        if self.builder.is_empty() {
            return;
        }
        self.last_seq += 1;
        let chunk = self
            .builder
            .build(self.last_seq, self.datanodes.config.bytes_per_checksum);
        self.uncommitted += chunk.data.len();
        self.queue.push_back(chunk);
        self.assert_invariants();
    }

    /// Returns the number of uncommitted bytes at which writes wait.
    fn window(&self) -> usize {
        // One stripe fills while another is in flight.
        let stripes = self.scheme.map_or(0, |it| 2 * it.stripe_bytes() as usize);
        self.width.window(self.open_blocks().count()).max(stripes)
    }

    async fn wait_for_window(&mut self) -> Result<(), A::Error> {
        while self.uncommitted >= self.window() {
            self.advance(false).await?;
            if self.uncommitted >= self.window() {
                self.wait().await?;
            }
        }
        Ok(())
    }

    /// Handles available replies, sends the queued chunks, and starts each `PutBlock` that is due.
    async fn advance(&mut self, all: bool) -> Result<(), A::Error> {
        self.poll_blocks()?;
        self.review_width();
        while let Some(length) = self.queue.front().map(|chunk| chunk.data.len()) {
            if self.must_commit_first() {
                self.put(true);
                self.wait().await?;
                continue;
            }
            match self.send_stripe(all).await {
                Route::Stripe(_) => continue,
                Route::Hold => break,
                Route::Stage => {}
            }
            if !self.choose_block() {
                break;
            }
            self.allocator.throttle(length).await;
            self.ensure_block(length).await?;
            let ends_flush = all && self.queue.len() == 1;
            if let (Some(chunk), Some(block)) = (self.queue.pop_front(), self.replicated()) {
                let content: u64 = chunk.runs.iter().map(|run| run.length).sum();
                block.send(chunk, ends_flush);
                self.run_length += content;
            }
        }
        self.assert_invariants();
        self.put(all);
        Ok(())
    }

    /// Returns the newest replicated block.
    fn replicated(&mut self) -> Option<&mut PipelineWriter> {
        self.blocks.iter_mut().rev().find_map(|block| match block {
            Target::Replicated(block) => Some(&mut **block),
            Target::Striped(_) => None,
        })
    }

    fn put(&mut self, all: bool) {
        let (is_wide, count) = (self.is_wide(), self.blocks.len());
        for (index, block) in self.blocks.iter_mut().enumerate() {
            let has_ended_run = is_wide && index + 1 < count;
            block.put_if_due(all || has_ended_run);
        }
    }

    fn poll_blocks(&mut self) -> Result<(), A::Error> {
        let mut index = 0;
        while index < self.blocks.len() {
            match self.blocks[index].progress().now_or_never() {
                Some(progress) => self.handle_progress(index, progress)?,
                None => index += 1,
            }
        }
        self.retire();
        Ok(())
    }

    /// Waits for a reply for any block, or for a change of the width.
    async fn wait(&mut self) -> Result<(), A::Error> {
        let Some(index) = self.blocks.iter().position(|block| block.is_waiting()) else {
            // No request is in flight: every chunk is stored or still queued.
            self.put(true);
            return Ok(());
        };
        match self.await_event(index).await? {
            Event::Reply(index, progress) => self.handle_progress(index, progress)?,
            Event::Width(change) => self.change_width(change),
        }
        self.retire();
        Ok(())
    }

    fn handle_progress(&mut self, index: usize, progress: Progress) -> Result<(), A::Error> {
        match progress {
            Progress::Stored => Ok(()),
            Progress::Resent(bytes) => {
                self.retries.charge(bytes, self.window());
                Ok(())
            }
            Progress::Durable(durable) => {
                let bytes: u64 = durable.iter().map(|it| it.extent.stored_length()).sum();
                self.uncommitted -= bytes as usize;
                if let Some(last) = durable.iter().max_by_key(|durable| durable.seq)
                    && let Some(Source::Block(block)) = &last.extent.source
                {
                    let (_, seq) = self
                        .awaiting_commit
                        .entry((block.container, block.local))
                        .or_insert_with(|| (self.blocks[index].location().clone(), 0));
                    *seq = last.seq.max(*seq);
                }
                self.durable.extend(durable);
                self.retries.committed(bytes as usize);
                self.width.record_durable(bytes as usize);
                Ok(())
            }
            Progress::Failed(error) => self.abandon_block(index, error),
        }
    }

    /// Moves finished blocks to `used`.
    fn retire(&mut self) {
        let used = &mut self.used;
        self.blocks.retain(|block| {
            if block.is_finished() {
                used.push(block.durable_end());
            }
            !block.is_finished()
        });
    }
}

impl<A: BlockAllocator> Drop for BlockWriter<A> {
    fn drop(&mut self) {
        let mut used = std::mem::take(&mut self.used);
        for block in self.blocks.drain(..) {
            match block.length() == 0 && matches!(block, Target::Replicated(_)) {
                true => self.allocator.put_back(block.location().clone()),
                false => used.push(block.durable_end()),
            }
        }
        self.allocator.finished(used);
    }
}
