//! The choice of the replicated block for a chunk. A wide stream has several open ones, and deals its data to them in runs.
//! The last replicated block of the writer has the current run.

use std::sync::Arc;

use super::width::{Change, Status};
use super::{BlockWriter, CHUNK_MIN, PAGE_SIZE};
use crate::location::LocatedBlock;
use crate::write::allocator::BlockAllocator;
use crate::write::block::OpenBlock;
use crate::write::pipeline::PipelineWriter;
use crate::write::target::Target;

impl<A: BlockAllocator> BlockWriter<A> {
    /// Returns the blocks that can take a run, with their indexes. Erasure-coded data has none.
    pub(super) fn open_blocks(&self) -> impl Iterator<Item = (usize, &PipelineWriter)> {
        self.blocks
            .iter()
            .enumerate()
            .filter_map(|(index, block)| match block {
                Target::Replicated(block) if self.scheme.is_none() => {
                    block.next_offset().map(|_| (index, &**block))
                }
                _ => None,
            })
    }

    pub(super) fn is_wide(&self) -> bool {
        self.open_blocks().nth(1).is_some()
    }

    pub(super) fn run(&self) -> usize {
        self.width.run(self.open_blocks().count())
    }

    /// After a complete run, turns to the block with the least uncommitted data. Returns false if the next chunk must
    /// wait for a reply: a chunk that queues for one disk cannot go to a block that opens later.
    pub(super) fn choose_block(&mut self) -> bool {
        let (run, last) = (self.run(), self.blocks.len().saturating_sub(1));
        let current = self.open_blocks().find(|(index, _)| *index == last);
        // A block that ends within a page cannot continue with direct I/O.
        let unfinished = current.filter(|(_, block)| match block.length() % PAGE_SIZE {
            0 => self.run_length < run as u64,
            _ => self.run_length < 2 * run as u64,
        });
        let emptiest = || {
            self.open_blocks()
                .min_by_key(|(index, it)| (it.uncommitted_bytes(), *index != last))
        };
        let Some((index, block)) = unfinished.or_else(emptiest) else {
            return true;
        };
        if block.unstored_bytes() >= 2 * run {
            return false;
        }
        if index != last
            && let Some(block) = self.blocks.remove(index)
        {
            self.blocks.push_back(block);
            self.run_length = 0;
        }
        true
    }

    /// Returns `None` for a writer with too little data to need a review.
    pub(super) fn status(&self) -> Option<Status> {
        (self.uncommitted > CHUNK_MIN).then(|| Status {
            blocks: self
                .open_blocks()
                .map(|(_, it)| it.location().clone())
                .collect(),
            backlog: self.uncommitted,
            position: self
                .stream_offset
                .saturating_add(self.write_end.unwrap_or(0)),
            is_steady: !self.is_scattered && self.retries.failures() == 0,
        })
    }

    pub(super) fn review_width(&mut self) {
        if self.width.is_review_due()
            && let Some(status) = self.status()
        {
            let change = self.width.review(&self.allocator, &status);
            self.change_width(change);
        }
    }

    pub(super) fn change_width(&mut self, change: Change) {
        for block in &mut self.blocks {
            if let Target::Replicated(block) = block
                && change
                    .seal
                    .iter()
                    .any(|it| Arc::ptr_eq(it, block.location()))
            {
                block.seal();
            }
        }
        for location in change.open {
            let block = PipelineWriter::new(self.datanodes.clone(), location).with_uncached(true);
            self.blocks.push_front(Target::Replicated(block.into()));
        }
        self.retire();
    }

    /// Ensures that the last replicated block can accept a chunk of `length` bytes.
    pub(super) async fn ensure_block(&mut self, length: usize) -> Result<(), A::Error> {
        if let Some(block) = self.replicated()
            && block.has_capacity(length)
        {
            if !block.take_degraded() {
                return Ok(());
            }
            // Switch to a healthy pipeline if one is available.
            let Some(location) = self.allocator.take_healthy().await else {
                return Ok(());
            };
            self.start_block(location);
            return Ok(());
        }
        loop {
            self.prepare_retry().await?;
            match self.allocator.take().await {
                Ok(location) => {
                    self.start_block(location);
                    return Ok(());
                }
                Err(error) => self.record_failed_allocation(error)?,
            }
        }
    }

    fn start_block(&mut self, location: Arc<LocatedBlock>) {
        (self.is_scattered, self.run_length) = (false, 0);
        if let Some(block) = self.replicated() {
            block.seal();
            self.retire();
        }
        let block =
            PipelineWriter::new(self.datanodes.clone(), location).with_uncached(self.is_uncached());
        self.blocks.push_back(Target::Replicated(block.into()));
    }
}
