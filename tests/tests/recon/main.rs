//! Recon's API, the terminal commands and the interfaces for monitoring tools (docs/operations/monitoring.md).

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod accounting;
mod api;
mod fixture;
mod https;
mod metrics;
mod mirror;
mod offers;
mod openapi;
mod operations;
mod restore;
mod round_robin;
mod scale;
mod sign_in;
mod terminal;
mod tools;
