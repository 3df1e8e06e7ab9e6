//! The replicated state and its rules. This code is deterministic and has no async functions.

pub mod apply;
pub mod content;
pub(crate) mod gdpr;
pub mod limits;
pub mod namespace;
pub mod reads;
pub(crate) mod retained_sessions;
pub mod retry_cache;
pub mod snapshots;
pub mod usage;
