//! One datanode on real sockets, with single-member pipelines.

#![allow(clippy::unwrap_used, clippy::expect_used)]
#![recursion_limit = "256"]

mod blocks;
#[path = "../common/mod.rs"]
mod common;
mod containers;
mod daemon;
mod drain;
mod durability;
mod fixture;
mod floods;
mod peers;
mod tokens;
