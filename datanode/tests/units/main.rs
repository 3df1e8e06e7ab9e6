//! The five units of an RS 3-2 container, on datanodes in one process.

#![allow(clippy::unwrap_used, clippy::expect_used)]
#![recursion_limit = "256"]

#[path = "../common/mod.rs"]
mod common;
mod fixture;
mod reconstruction;
mod storage;
