//! The S3 gateway, and buckets that S3 shares with the mount and the commands.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod arrivals;
mod audit;
mod clients;
mod concurrent_replace;
mod deletions;
mod directories;
mod etags;
mod filesystem_buckets;
mod group_commit;
mod interfaces;
mod interrupted_uploads;
mod large;
mod lifecycle;
mod listen;
mod object_lock;
mod object_store;
mod om_calls;
mod open_files;
mod read_ahead;
mod refusals;
mod retries;
mod root_key;
mod sign_in;
mod signatures;
mod snapshots;
mod versions;
mod webhooks;
