//! The tests that `make test` leaves to `make long-test`.

mod copies;
mod csi;
mod expensive_requests;
mod fuzz;
mod hadoop;
mod hidden_names;
mod replication;
mod revoked_tokens;
mod roles;
mod scm_replicas;
mod sessions;
mod snapshot_owners;
