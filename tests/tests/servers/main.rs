//! The servers, as an operator runs them: started, stopped, killed, on disks that fail or fill up.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod admin;
mod backpressure;
mod bad_disks;
mod bounds;
mod corrupt_logs;
mod daemons;
mod diagnostics;
mod disasters;
mod durability;
mod earlier_data;
mod fsck;
mod full_cluster;
mod full_disk;
mod garbage;
mod identities;
mod installation;
mod layouts;
mod maintenance;
mod min_replication;
mod monitoring;
mod mount_shutdown;
mod operator;
mod paused_datanode;
mod paused_scm;
mod preconditions;
mod reclaim;
mod redundancy;
mod refusals;
mod security;
mod shutdown;
mod startup;
mod three_oms;
mod three_scms;
mod upgrade;
