//! Recon's API, the terminal commands and the interfaces for monitoring tools (docs/operations/monitoring.md).

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod api;
mod fixture;
mod long;
mod metrics;
mod openapi;
mod operations;
mod restore;
mod sign_in;
mod terminal;
mod tools;
