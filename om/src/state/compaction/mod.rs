//! The decisions of compaction, which its worker carries out and dry runs predict.

pub mod plan;
pub mod survey;
