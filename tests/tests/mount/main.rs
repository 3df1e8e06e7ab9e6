//! End-to-end tests of the FUSE mount.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod applications;
mod cached_trees;
mod coherence;
mod cold_reads;
mod copies;
mod delegations;
mod direct_writes;
mod disk_cache;
mod file_servers;
mod inline_packing;
mod large_files;
mod large_inodes;
mod locks;
mod many_files;
mod mappings;
mod mounting;
mod open_readers;
mod outage;
mod page_cache_bypass;
mod past;
mod permissions;
mod posix;
mod queued_names;
mod queued_uploads;
mod quotas;
mod shared_content;
mod shared_files;
mod shared_names;
mod short_circuit;
mod source_trees;
mod tree_model;
mod unprivileged;
mod waiting;
mod write_back;
