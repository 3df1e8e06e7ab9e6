//! The end-to-end test harness: clusters of real processes that can be killed and restarted, on disks that can lose
//! power.
//!
//! If the machine lacks a prerequisite, the harness panics with the remedy. A test that cannot run fails instead of
//! being skipped.

#![allow(clippy::unwrap_used, clippy::expect_used)]

pub mod ageing;
pub mod blocks;
pub mod clock;
pub mod cluster;
pub mod content;
pub mod corrupt;
pub mod credentials;
pub mod daemons;
pub mod doctor;
pub mod erasure;
pub mod follower;
pub mod freeze;
pub mod fsck;
pub mod hadoop;
pub mod hangs;
pub mod hosts;
pub mod http;
pub mod java;
pub mod kdc;
pub mod layout;
pub mod memory;
pub mod metrics;
pub mod minio;
pub mod network;
pub mod oms;
pub mod ozone_fs;
pub mod pages;
pub mod panics;
pub mod ports;
pub mod power;
pub mod preload;
pub mod refused;
pub mod s3;
pub mod schedule;
pub mod scms;
pub mod shared;
pub mod shell;
pub mod signal;
pub mod site;
pub mod slow;
pub mod sources;
pub mod tree;
pub mod wait;
pub mod webhdfs;

pub use cluster::{Cluster, ClusterOptions};
pub use daemons::{Daemon, DaemonOptions, Daemons};
pub use refused::Refused;
