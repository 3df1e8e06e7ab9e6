//! The replicated state and its rules. This code is deterministic and has no async functions.

pub mod apply;
pub mod arrival;
pub mod assignment;
pub mod bucket_settings;
pub mod clock;
pub mod compaction;
pub mod content;
pub mod encryption;
pub mod gdpr;
pub mod history;
pub mod lifecycle;
pub mod limits;
pub mod locks;
pub mod message;
pub mod mirror;
pub mod namespace;
pub mod object_lock;
pub mod open_keys;
pub mod principal;
pub mod reads;
pub mod redundancy;
pub mod retained_sessions;
pub mod retry_cache;
pub mod snapshots;
pub mod target;
pub mod usage;
