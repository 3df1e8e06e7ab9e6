//! The datanode: stores containers of blocks on local disks.
//!
//! Chunk data bypasses the Raft log: it is written directly to block files and forwarded from datanode to datanode. A
//! commit in the log of the container's pipeline records its length and checksums, and makes it visible. Clients read
//! only committed data.
//!
//! Suggested reading order:
//! - [`container`]: the on-disk state
//! - `ops`: client commands
//! - `pipeline`: replication of commits
//! - `short_circuit`: block files shared with clients on this host
//! - `peer`: calls between datanodes
//! - [`mod@unit`] and `reconstruction`: erasure-coded containers, which have no log
//! - `heartbeat`: reports to SCM and commands from SCM

mod anonymous;
mod bandwidth;
pub mod chunk;
pub mod container;
mod disk_balancer;
mod error;
mod footprint;
mod gather;
mod heartbeat;
mod identity;
mod io;
mod join;
mod lifecycle;
mod node;
mod ops;
mod options;
mod peer;
mod pipeline;
mod probe;
mod reconstruction;
mod repair;
mod rows;
mod scanner;
mod security;
mod sequence;
mod server;
mod service;
mod short_circuit;
mod stall;
pub mod storage_dirs;
mod sweep;
mod tokens;
pub mod unit;
mod volume;

pub use error::{OpError, OpResult, StartError};
pub use options::{DatanodeOptions, security_dir};
pub use server::{Addresses, DatanodeServer};
pub use volume::Reserve;
