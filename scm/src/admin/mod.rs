//! The work behind `ozone admin datanode`, `container`, `pipeline`, `replicationmanager` and `containerbalancer`.
//!
//! [`crate::service::admin`] has checked that the caller is an administrator, and that this SCM is the leader.

mod abandon;
mod containers;
mod datanodes;
mod disks;
mod fsck;
mod report;
mod services;
