//! The writer's part in erasure coding. It cuts chunks of one cell, so each can go to a stripe or to a staged block.

use std::time::Duration;

use ozone_model::Scheme;
use tokio::time::Instant;

use super::BlockWriter;
use crate::write::allocator::BlockAllocator;
use crate::write::block::OpenBlock;
use crate::write::route::{Route, route};
use crate::write::stripe::StripeWriter;
use crate::write::target::Target;

/// The smallest cell of any scheme.
const MIN_CELL: usize = 512 << 10;
/// After so many failures in a row, all data is staged for [`STAGING_PERIOD`].
const STRIPE_ATTEMPTS: u32 = 4;
const STAGING_PERIOD: Duration = Duration::from_secs(5);

impl<A: BlockAllocator> BlockWriter<A> {
    /// Updates the scheme if `length` more bytes at `file_offset` can complete a cell. Smaller files may need no allocation.
    pub(super) async fn update_scheme(
        &mut self,
        file_offset: u64,
        length: usize,
    ) -> Result<(), A::Error> {
        let block_size = self.datanodes.config.max_block_size;
        let limit = MIN_CELL.min(self.chunk_max());
        let [before, after] = [0, length].map(|it| self.builder.stored_with(file_offset, it));
        if before < limit && after >= limit {
            let scheme = loop {
                match self.allocator.scheme().await {
                    Ok(scheme) => break scheme,
                    Err(error) => self.record_failed_allocation(error)?,
                }
                self.retries.pause().await;
            };
            if self.uncommitted == 0 {
                // Only the allocation has failed, so the wait is over.
                self.retries.reset();
            }
            self.scheme = scheme.filter(|it| it.stripe_bytes() <= block_size);
        }
        Ok(())
    }

    /// Sends the oldest chunks if they form a stripe and a block is available. Returns the route that they take.
    pub(super) async fn send_stripe(&mut self, is_flush: bool) -> Route {
        let Some(scheme) = self.scheme else {
            return Route::Stage;
        };
        if self.retries.failures()
            >= STRIPE_ATTEMPTS
                .min(self.datanodes.config.write_attempts)
                .max(1)
        {
            self.stages_until = Some(Instant::now() + STAGING_PERIOD);
        }
        if self.stages_until.is_some_and(|at| Instant::now() < at) {
            return Route::Stage;
        }
        let open = self.striped().filter(|block| block.accepts(scheme));
        let length = open.map(|block| block.length());
        let route = route(&self.queue, scheme, length.unwrap_or(0), is_flush);
        let Route::Stripe(cells) = route else {
            return route;
        };
        if length.is_none() && !self.start_striped_block(scheme).await {
            return Route::Stage;
        }
        self.allocator
            .throttle(cells * scheme.cell() as usize)
            .await;
        let data = self.queue.drain(..cells).collect();
        if let Some(block) = self.striped() {
            block.send(data);
        }
        route
    }

    async fn start_striped_block(&mut self, scheme: Scheme) -> bool {
        if let Some(block) = self.striped() {
            block.seal();
            self.retire();
        }
        self.retries.pause().await;
        let Some(location) = self.allocator.take_striped().await else {
            return false;
        };
        let (source, window) = (location.source(), self.datanodes.config.bytes_per_checksum);
        match StripeWriter::new(self.datanodes.clone(), location, scheme, window) {
            Ok(block) => {
                let block = block.with_uncached(self.is_uncached());
                self.blocks.push_back(Target::Striped(block.into()));
                self.is_scattered = false;
                true
            }
            Err(error) => {
                tracing::debug!(%error, "the redundancy of the bucket has changed");
                self.allocator.finished(vec![source]);
                self.allocator.discard();
                // The next replicated block has the new redundancy.
                if let Some(block) = self.replicated() {
                    block.seal();
                }
                false
            }
        }
    }

    /// Returns the newest striped block.
    fn striped(&mut self) -> Option<&mut StripeWriter> {
        self.blocks.iter_mut().rev().find_map(|block| match block {
            Target::Striped(block) => Some(&mut **block),
            Target::Replicated(_) => None,
        })
    }
}
