//! Block I/O: writes to pipelines and reads from replicas. This crate calls only datanodes, so clients and servers
//! can both use it. The caller allocates and locates the blocks.
//!
//! Integrity is checked end to end. A writer computes checksums once, when it builds a chunk, and a reader verifies
//! every byte against them.

mod buffers;
mod config;
mod copy;
pub mod crc;
mod datanodes;
pub mod erasure;
mod error;
pub mod extents;
mod inspect;
mod location;
mod measure;
mod progress;
mod read;
mod streams;
mod write;

pub use buffers::{apply_secret, join};
pub use config::BlockConfig;
pub use copy::{MAX_COPY_BYTES, MAX_COPY_RANGES, MAX_COPY_SOURCES, copy_ranges};
pub use datanodes::disks::BUSY_PERCENT;
pub use datanodes::{Datanodes, ExcludeList};
pub use error::BlockError;
pub use inspect::{BlockReplica, ContainerReplica, block_replicas};
pub use location::{BlockRange, LocatedBlock};
pub use measure::measure_block;
pub use progress::ProgressWatch;
pub use read::{BlockReader, fetch_from_peer, read_chunks, read_ranges};
pub use streams::{PendingCall, Streams};
pub use write::{
    BlockAllocator, BlockWriter, inline_extents, write_block, write_block_with_window,
};
