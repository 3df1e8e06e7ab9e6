//! The source of a writer's blocks.

use std::sync::Arc;
use std::time::Duration;

use ozone_model::Scheme;
use ozone_proto::namespace::BlockSource;

use crate::error::BlockError;
use crate::location::LocatedBlock;

/// Supplies empty blocks of one redundancy, and keeps them allocated until the writer has finished them.
pub trait BlockAllocator: Send + Sync {
    /// The error of an allocation, and of the writer.
    type Error: From<BlockError> + std::fmt::Display + Send;

    /// Fails if the blocks are no longer reserved, so that further writes would be lost.
    fn check(&self) -> Result<(), Self::Error>;

    /// Whether no later allocation can succeed after `error`.
    fn is_fatal(error: &Self::Error) -> bool;

    /// Whether a writer that has been failing for `elapsed` waits out `error`, however many attempts that takes.
    fn waits_out(&self, error: &Self::Error, elapsed: Duration) -> bool;

    /// Returns the time without progress after which the writer fails. With `None`, only its attempts are limited.
    fn deadline(&self) -> Option<Duration>;

    /// Returns a replicated block. Its pipeline may be excluded if there is no other. Cancel safe.
    fn take(&self) -> impl Future<Output = Result<Arc<LocatedBlock>, Self::Error>> + Send;

    /// Returns a replicated block that the exclude list does not affect, if one is available. Cancel safe.
    fn take_healthy(&self) -> impl Future<Output = Option<Arc<LocatedBlock>>> + Send;

    /// Returns the preallocated replicated blocks, with excluded members only if no pipeline is healthy.
    /// They stay with the allocator.
    fn spares(&self) -> Vec<Arc<LocatedBlock>>;

    /// Takes one of the [`spares`](Self::spares). Returns false if it is gone.
    fn take_spare(&self, block: &Arc<LocatedBlock>) -> bool;

    /// Starts to preallocate blocks in further containers, unless a recent attempt has brought none of use.
    fn restock(&self);

    /// Returns the scheme, if the data is to be erasure coded. The first call allocates blocks.
    fn scheme(&self) -> impl Future<Output = Result<Option<Scheme>, Self::Error>> + Send;

    /// Returns a striped block, unless too few datanodes are available. Its redundancy differs if the bucket's has changed.
    fn take_striped(&self) -> impl Future<Output = Option<Arc<LocatedBlock>>> + Send;

    /// Waits until `bytes` more may be sent. Cancel safe.
    fn throttle(&self, bytes: usize) -> impl Future<Output = ()> + Send;

    /// Reports full disks, and returns whether garbage collection is about to free space.
    fn expects_space(&self) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Takes back an unused block.
    fn put_back(&self, block: Arc<LocatedBlock>);

    /// Releases all preallocated blocks, so that the next one comes from a container that is open now.
    fn discard(&self);

    /// Releases blocks that receive no more writes. The `offset` of each is its durable length.
    fn finished(&self, blocks: Vec<BlockSource>);
}
