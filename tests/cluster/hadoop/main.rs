//! Hadoop's clients: Apache Ozone's published jar on `ofs://`, and WebHDFS. `make conformance` also runs the ignored tests.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod contract;
mod distcp;
mod httpfs;
mod long;
mod reads;
mod spark;
