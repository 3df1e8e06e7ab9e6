//! The S3 gateway, and buckets that S3 shares with the mount and the commands.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod arrivals;
mod audit;
mod clients;
mod default_rights;
mod directories;
mod escaped_names;
mod etags;
mod filesystem_buckets;
mod lifecycle;
mod long;
mod object_store;
mod om_calls;
mod open_files;
mod refusals;
mod retries;
mod sign_in;
mod signatures;
