//! Hadoop RPC, frame by frame.

pub(crate) mod client;
pub(crate) mod om;
mod server;
