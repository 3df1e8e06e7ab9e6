//! The path of a request, from its authentication to the state machine.

pub(crate) mod activity;
pub(crate) mod audit;
pub(crate) mod authorize;
mod call;
pub mod callers;
pub mod checks;
mod cost;
pub mod disk_space;
mod encryption;
pub(crate) mod follower;
pub(crate) mod handler;
pub(crate) mod peer;
mod read;
pub mod read_ahead;
pub mod runner;
pub(crate) mod serving;
pub mod state_machine;
pub(crate) mod targets;
mod xattrs;
