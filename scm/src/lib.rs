//! The Storage Container Manager (SCM) manages the block space of the cluster.
//!
//! SCM tracks datanodes, pipelines and containers, allocates blocks, deletes unreferenced blocks, replaces lost
//! replicas, and issues the cluster's keys and certificates. It never sees file names or data.
//!
//! Durable state is replicated through Raft: the state machine applies commands to a model and to tables ([`state`]). Datanode
//! reports are soft state ([`node`], [`pipeline::reports`], [`container::replicas`]), rebuilt during [`safemode`] after
//! a start. Decisions are pure functions ([`pipeline::create`], [`pipeline::transition`], [`container::transition`],
//! [`replication`], [`deleted_blocks::progress`], [`block::choose`]); the [`coordinator`] and a few workers execute
//! them.
//!
//! A module imports only from the modules below it (docs/design/repair.md). [`server::assembly`] connects
//! their components.
//!
//! [`init`] or [`bootstrap`] formats the directories, and [`ScmServer::start`] runs an SCM in this process.
#![allow(rustdoc::private_intra_doc_links)]

mod admin;
mod authority;
mod balancer;
mod block;
mod client;
mod cluster;
mod config;
mod container;
mod coordinator;
mod deleted_blocks;
mod epoch;
mod error;
mod heartbeat;
mod lock;
mod log;
mod node;
mod pipeline;
mod placement;
mod replication;
mod safemode;
mod server;
mod service;
mod setup;
mod state;
mod survey;
#[cfg(test)]
mod testing;
mod work;

pub use client::{AdminClient, AdminError, DiscoveryClient};
pub use config::options::ScmOptions;
pub use config::storage_dirs::{Identity, LAYOUT_VERSION, Layout};
pub use epoch::request_epoch;
pub use error::{ScmError, StartError};
#[doc(hidden)]
pub use lock::enforce_lock_order;
pub use server::backups::backed_up_dirs;
pub use server::{Addresses, ScmServer, check};
pub use setup::issue::{CertificateFor, create_join_token, issue, renew_or_issue};
pub use setup::rebuild::Rebuild;
#[doc(hidden)]
pub use setup::synthetic::add_synthetic_containers;
pub use setup::{bootstrap, bootstrap_unless_primary, init, init_if_primary, survivor};
pub use state::tables::ALL as TABLES;
