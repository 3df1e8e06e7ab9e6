//! The path of a request, from its authentication to the state machine.

pub(crate) mod activity;
pub(crate) mod audit;
pub mod callers;
pub mod disk_space;
pub(crate) mod follower;
pub mod revoke;
pub mod runner;
pub mod state_machine;
pub(crate) mod targets;
