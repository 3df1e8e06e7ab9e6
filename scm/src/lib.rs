//! The Storage Container Manager (SCM) manages the block space of the cluster.
//!
//! SCM tracks datanodes, pipelines and containers, allocates blocks, deletes unreferenced blocks, replaces lost
//! replicas, and issues the cluster's keys and certificates. It never sees file names or data.
//!
//! Durable state is replicated through Raft: [`state_machine`] applies [`ops`] to [`model`] and [`tables`]. Datanode
//! reports are soft state ([`node`], [`pipeline::reports`], [`container::replicas`]), rebuilt during [`safemode`] after
//! a start. Decisions are pure functions ([`pipeline::create`], [`pipeline::transition`], [`container::transition`],
//! [`replication`], [`deleted_blocks::progress`], [`block::choose`]); the [`coordinator`] and a few workers execute
//! them.
//!
//! [`init`] or [`bootstrap`] formats the directories, and [`ScmServer::start`] runs an SCM in this process.
#![allow(rustdoc::private_intra_doc_links)]

mod admin;
mod authority;
mod balancer;
mod block;
mod client;
mod container;
mod coordinator;
mod deleted_blocks;
mod epoch;
mod error;
mod issue;
mod leadership;
mod listeners;
mod lock;
mod log;
mod members;
mod model;
mod node;
mod ops;
mod pipeline;
mod placement;
mod rebuild;
mod replication;
mod reports;
mod rows;
mod safemode;
mod scm;
mod server;
mod service;
mod settings;
mod setup;
mod state_machine;
mod storage_dirs;
mod survey;
mod synthetic;
mod tables;
mod transport;

pub use client::{AdminClient, AdminError, DiscoveryClient};
pub use epoch::request_epoch;
pub use error::{ScmError, StartError};
pub use issue::{CertificateFor, create_join_token, issue, renew_or_issue};
#[doc(hidden)]
pub use lock::enforce_lock_order;
pub use rebuild::Rebuild;
pub use server::backups::backed_up_dirs;
pub use server::{Addresses, ScmOptions, ScmServer};
pub use setup::{bootstrap, bootstrap_unless_primary, init, init_if_primary, survivor};
pub use storage_dirs::{Identity, LAYOUT_VERSION, Layout};
#[doc(hidden)]
pub use synthetic::add_synthetic_containers;
