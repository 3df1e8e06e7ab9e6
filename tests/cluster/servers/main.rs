//! The servers, as an operator runs them: started, stopped, killed, on disks that fail or fill up.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod admin;
mod daemons;
mod diagnostics;
mod disasters;
mod durability;
mod earlier_data;
mod layouts;
mod long;
mod monitoring;
mod operator;
mod preconditions;
mod refusals;
mod security;
mod shutdown;
mod startup;
mod three_oms;
mod three_scms;
mod upgrade;
