//! The decisions of compaction, which its worker carries out and dry runs predict.

pub mod follow;
pub mod plan;
mod snapshot_use;
pub mod survey;
