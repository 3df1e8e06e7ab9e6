//! Tests that send raw protocol messages or run servers in-process. They depend on the workspace's crates and are
//! rebuilt with them, unlike the tests in `tests/cluster`.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod admission;
mod anonymous;
mod bucket_settings;
mod certificates;
mod copies;
mod csi;
mod diverged_om;
mod doctor;
mod encryption;
mod file_handles;
mod follower_rights;
mod hadoop;
mod hidden_names;
mod incremental;
mod interrupted_failback;
mod journal_bounds;
mod long;
mod neighbours;
mod object_ownership;
mod older_client;
mod older_member;
mod probe;
mod replication;
mod roles;
mod secure;
mod sessions;
mod snapshot_changes;
mod snapshot_owners;
mod streams;
mod tokens;
mod xattrs;
