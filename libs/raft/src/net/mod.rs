//! The Raft transport. All groups share one service and one connection per peer process.

mod client;
mod server;

pub(crate) use client::{Client, Connections, Network};
pub use server::{RaftService, RaftServiceServer};
