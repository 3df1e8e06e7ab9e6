//! Recon: watches a cluster, explains its problems, and serves the REST API and the console (docs/operations/monitoring.md).
//!
//! [`cluster`] asks the servers for their reports, and [`doctor`] turns these into findings. Both also run without a
//! Recon, in `ozone doctor` and `ozone top`. [`ReconServer`] adds a copy of the namespace, a history and HTTP.

mod action;
mod api;
pub mod cluster;
pub mod doctor;
mod error;
mod events;
pub mod hosts;
mod metrics;
mod namespace_copy;
mod recon;
mod server;
pub mod settings;
mod state_file;
mod time_series;
mod web;

pub use action::{Action, BucketOptions, DefaultRetention, LifecycleOptions, Schedule};
pub use error::ReconError;
pub use server::ReconServer;
