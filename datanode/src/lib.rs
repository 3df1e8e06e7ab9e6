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
//! - `peer`: calls to other datanodes
//! - `replication`: copies, repairs and reconstruction
//! - [`mod@unit`]: erasure-coded containers, which have no log
//! - `heartbeat`: reports to SCM and commands from SCM
//! - `server`: builds all components

pub mod chunk;
pub mod container;
mod error;
mod heartbeat;
mod identity;
mod join;
mod ops;
mod options;
mod peer;
mod pipeline;
mod replication;
mod rows;
mod server;
mod service;
mod storage;
pub mod storage_dirs;
mod tokens;
mod trigger;
pub mod unit;
mod volume;
mod workers;

pub use error::{OpError, OpResult, StartError};
pub use options::{DatanodeOptions, Reserve, check, security_dir};
pub use server::{Addresses, DatanodeServer};
