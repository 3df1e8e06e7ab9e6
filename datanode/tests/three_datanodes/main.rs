//! Three datanodes in one process on real sockets: forwarding, quorum commits, repair, replication, scans, and members
//! that move or lag.

#![allow(clippy::unwrap_used, clippy::expect_used)]
#![recursion_limit = "256"]

#[path = "../common/mod.rs"]
mod common;
mod compaction;
mod containers;
mod damaged_logs;
mod disk_faults;
mod fixture;
mod flushes;
mod hadoop_writes;
mod long;
mod rejoin;
mod replay;
mod writing;
