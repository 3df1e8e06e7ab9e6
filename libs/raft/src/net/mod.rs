//! The Raft transport. All groups share one service and one connection per peer process.

mod client;
mod commit_delay;
mod resets;
mod server;
#[cfg(test)]
mod tests;

pub(crate) use client::{Client, Connections, Network};
pub(crate) use commit_delay::CommitDelay;
pub(crate) use resets::StreamResets;
pub use server::{RaftService, RaftServiceServer};
