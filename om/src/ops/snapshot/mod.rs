//! Operations on snapshots and their diffs.

pub mod create;
pub mod delete;
pub(crate) mod diff;
pub(crate) mod hold;
mod list_changes;
mod measure;
pub(crate) mod read;
pub mod reclaim;
pub mod rename;
pub mod restore;
mod scheduled;
