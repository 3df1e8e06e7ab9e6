//! Tests of a running SCM over gRPC, with a fake OM and fake datanodes.
#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]

mod blocks;
mod om_witness;
mod pipelines;
mod reclaim;
mod replication;
mod reports;
mod security;
mod support;
