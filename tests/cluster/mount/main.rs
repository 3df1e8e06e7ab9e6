//! End-to-end tests of the FUSE mount.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cached_trees;
mod coherence;
mod copies;
mod delegations;
mod evicted_descriptors;
mod exact_reads;
mod extent_maps;
mod file_servers;
mod finished;
mod kept_files;
mod late_changes;
mod locks;
mod long;
mod mappings;
mod mounting;
mod neighbours;
mod open_readers;
mod page_cache_bypass;
mod past;
mod permissions;
mod posix;
mod profile;
mod queued_names;
mod queued_uploads;
mod quotas;
mod returned_leases;
mod shared_content;
mod shared_files;
mod shared_names;
mod takeover;
mod tree_model;
mod unprivileged;
mod write_back;
