//! The Ozone Manager: the namespace of volumes, buckets, keys, directories and files.
//!
//! A request travels [`service`] -> [`runner`] -> its operation in [`ops`]. A write passes through the Raft log and
//! [`state_machine`] on the way. [`tables`] describes the stored data.

pub mod admins;
pub mod apply;
pub mod background;
pub mod block_refs;
pub mod block_writer;
pub mod blocks;
mod bootstrap;
pub mod callers;
mod checksums;
pub mod cluster;
mod comparisons;
pub mod delegations;
pub mod disk_space;
pub mod error;
pub mod etag;
pub mod extents;
mod fencing;
pub mod file_id;
pub mod file_map;
mod follower;
mod group;
mod incremental;
pub mod inline_packing;
pub mod key_info;
pub mod key_path;
pub mod layout;
pub mod leader;
pub mod leases;
pub mod limits;
pub mod links;
mod listeners;
mod locks;
mod members;
pub mod namespace;
pub mod open_files;
mod operation;
pub mod ops;
pub mod orphans;
pub mod pending_unlinks;
pub mod reads;
pub mod replica;
mod retained_sessions;
pub mod retry_cache;
pub mod revoke;
pub mod rights;
pub mod rows;
pub mod runner;
pub mod saved_metrics;
pub mod security;
pub mod server;
pub mod service;
mod settings;
pub mod snapshots;
pub mod state_machine;
pub mod store;
pub mod tables;
mod targets;
mod tenures;
pub mod tokens;
pub mod unlink;
pub mod usage;

pub use error::{OmError, Result};
pub use server::{OmOptions, OmServer};
