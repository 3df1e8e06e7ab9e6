//! The tests that `make test` leaves to `make long-test`.

mod bad_input;
mod bench;
mod bucket_links;
mod clones;
mod conformance;
mod encryption;
mod freon;
mod gdpr;
mod mirrors;
mod mount_paths;
mod ozone_fs;
mod ozone_fs_tools;
mod packages;
mod recovery_drill;
mod rights;
mod shell_and_mount;
mod snapshot_model;
mod snapshot_refusals;
mod snapshot_restore;
mod snapshot_schedules;
mod snapshots;
mod tampering;
mod terminal;
mod tour;
mod undelete;
