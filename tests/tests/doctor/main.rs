//! `ozone doctor`: each test injects the fault of one rule into real processes, and prints the time to the finding.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod backups;
mod bundle;
mod clients;
mod command;
mod containers;
mod datanodes;
mod disks;
mod encryption;
mod evidence;
mod fixture;
mod map;
mod mirrors;
mod racks;
mod services;
mod slowness;
mod space;
mod stripes;
mod times;
