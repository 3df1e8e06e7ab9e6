//! The work behind `ozone admin datanode`, `container`, `pipeline`, `replicationmanager` and `scm`.
//!
//! [`crate::service::admin`] has checked that the caller is an administrator, and that this SCM is the leader.

mod catalog;
mod containers;
mod datanodes;
mod hosts;
mod members;
mod report;
mod settings;

pub(crate) use catalog::Catalog;
pub(crate) use containers::ContainerAdmin;
pub(crate) use datanodes::DatanodeAdmin;
pub(crate) use hosts::Hosts;
pub(crate) use members::Membership;
pub(crate) use report::Reporter;
pub(crate) use settings::SettingsAdmin;
