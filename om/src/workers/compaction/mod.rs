//! Compaction: space and read cost follow the live data (docs/adr/0023).
//!
//! The leader's worker takes blocks and files from their queues. A [`survey`] finds the needed ranges of blocks, and
//! [`fragments`] finds the scattered ranges of files. A [`plan`] lays both out in new blocks, which datanodes fill.

pub mod fragments;
pub mod plan;
pub mod survey;
pub(crate) mod worker;
