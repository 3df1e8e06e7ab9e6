//! A driver for the Container Storage Interface (CSI), by which Kubernetes uses buckets as volumes (docs/design/architecture.md).
//!
//! The controller plugin manages buckets and their snapshots. The node plugin mounts them. Every call is idempotent: the
//! orchestrator repeats it after a timeout, and after the death of a plugin.

mod calls;
mod capability;
mod cluster;
mod controller;
mod error;
mod identity;
mod ids;
mod node;
mod socket;
pub mod wire;

pub use controller::serve_controller;
pub use error::CsiError;
pub use node::{LOCKED_EXIT_CODE, MountCommand, NodeOptions, probe, serve_node};
