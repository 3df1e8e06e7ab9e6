//! The tests that `make test` leaves to `make long-test`.

mod bounds;
mod compaction;
mod extreme_numbers;
mod journal;
mod object_lock;
mod object_store;
mod other_cluster;
mod prefixes;
mod quotas;
mod request_checks;
mod runs;
mod snapshots;
mod state;
mod temporary_versions;
mod versions;
