//! The Raft transport. All groups share one service and one connection per peer process.

mod client;
mod receive;
mod server;
mod transfer;

pub(crate) use client::{Connections, Network};
pub use server::{RaftService, RaftServiceServer};
