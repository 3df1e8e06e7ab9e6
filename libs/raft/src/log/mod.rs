//! The on-disk log: preallocated segments, group commit, and recovery.
//!
//! `<group>/current/` holds the closed segments (`log_<first>-<last>`), the active segment (`log_inprogress_<first>`),
//! `raft-meta` (format version, vote and purge point) and `raft-meta.conf` (the latest membership, for operators). The
//! next segment is zero-filled in advance as `segment.next`, so that an fsync of entries writes no filesystem metadata.

mod conf;
mod flusher;
mod frame;
mod housekeeper;
mod meta;
mod recovery;
mod segment;
mod state;
mod store;
mod writer;

#[cfg(test)]
mod tests;

pub(crate) use flusher::Flushers;
pub use meta::check_log_format;
pub(crate) use recovery::peek_last;
pub use recovery::{commands_in_log, find_in_log};
pub(crate) use store::{LogOptions, LogStore};

/// Name of the log's directory within the directory of its group.
pub(crate) const DIR_NAME: &str = "current";
