//! `ozone doctor`: each test injects the fault of one rule into real processes, and prints the time to the finding.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod bundle;
mod clients;
mod command;
mod fixture;
mod long;
