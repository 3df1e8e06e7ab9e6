//! Compaction: space and read cost follow the live data (docs/adr/0023).
//!
//! The leader's worker takes blocks and files from their queues. A survey finds the needed ranges of blocks, and
//! [`fragments`] finds the scattered ranges of files. A plan lays both out in new blocks, which datanodes fill.
//! The same rewrite gives [`unconverted`] data the redundancy of its files.

pub mod fragments;
pub mod unconverted;
pub(crate) mod worker;
