//! Write-back: decides which changes may stay in memory, queues them, and sends them in batches.

pub mod batches;
pub mod content;
pub mod local_opens;
pub mod metadata;
pub mod quotas;
pub mod write_delegation;
