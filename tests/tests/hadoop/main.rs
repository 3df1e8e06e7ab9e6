//! Hadoop's clients: Apache Ozone's published jar on `ofs://`, and WebHDFS. `make conformance` also runs the ignored tests.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod contract;
mod defaults;
mod distcp;
mod encryption;
mod hsync;
mod httpfs;
mod names;
mod reads;
mod rpc;
mod security;
mod spark;
mod writes;
