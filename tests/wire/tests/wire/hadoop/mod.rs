//! Hadoop RPC, frame by frame.

pub(crate) mod client;
mod om;
mod server;
