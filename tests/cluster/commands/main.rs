//! End-to-end tests of `ozone sh`, `ozone fs`, `ozone freon` and `ozone-bench`.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod bad_input;
mod bucket_links;
mod clones;
mod diagnosis;
mod examples;
mod freon;
mod gdpr;
mod history;
mod key_commands;
mod long;
mod mirrors;
mod mount_paths;
mod om_checksum;
mod owner_usage;
mod ozone_fs;
mod ozone_fs_tools;
mod packages;
mod rights;
mod shell_and_mount;
mod snapshot_diffs;
mod snapshot_refusals;
mod snapshot_restore;
mod snapshots;
mod tampering;
mod terminal;
mod tour;
mod undelete;
