//! The replicated state and its rules. This code is deterministic and has no async functions.

pub mod apply;
pub(crate) mod arrival;
pub mod assignment;
pub(crate) mod bucket_settings;
pub(crate) mod clock;
pub mod compaction;
pub mod content;
pub(crate) mod encryption;
pub(crate) mod gdpr;
pub(crate) mod history;
pub(crate) mod lifecycle;
pub mod limits;
pub mod locks;
pub(crate) mod message;
pub(crate) mod mirror;
pub mod namespace;
pub(crate) mod object_lock;
pub(crate) mod open_keys;
pub mod principal;
pub mod reads;
pub(crate) mod redundancy;
pub(crate) mod retained_sessions;
pub mod retry_cache;
pub mod snapshots;
pub(crate) mod target;
pub mod usage;
