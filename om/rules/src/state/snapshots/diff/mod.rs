//! Snapshot diffs. The leader runs each diff as a background job, stores the result on disk, and serves it in pages.

pub mod compute;
pub mod entry;
pub mod store;
