//! Compaction: space and read cost follow the live data (docs/design/snapshots.md).
//!
//! The leader's worker takes blocks and files from their queues. A survey finds the needed ranges of blocks, and
//! [`fragments`] finds the scattered ranges of files. A plan lays both out in new blocks, which datanodes fill.
//! The same rewrite gives [`unconverted`] data the redundancy of its files.
//!
//! The worker plans one batch at a time, and does not wait for its copies. `rewriter` follows a batch to its end, `copier`
//! runs each copy, `load` spreads them over the cluster, and `claims` keeps concurrent batches apart.

mod claims;
mod copier;
pub mod fragments;
mod load;
mod queue;
mod rewriter;
pub mod room;
pub mod unconverted;
pub(crate) mod worker;
