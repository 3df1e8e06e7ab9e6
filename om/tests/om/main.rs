//! The OM's state machine, driven by its commands, on a real database.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod batch;
mod bounds;
mod bucket_ids;
mod bucket_links;
mod extreme_numbers;
mod file_servers;
mod fixture;
mod gdpr;
mod inline_packing;
mod locations;
mod locks;
mod multipart;
mod object_store;
mod object_view;
mod objects;
mod other_cluster;
mod privileges;
mod quotas;
mod request_checks;
mod requests;
mod snapshots;
mod state;
mod support;
mod upload_reservations;
mod wire;
