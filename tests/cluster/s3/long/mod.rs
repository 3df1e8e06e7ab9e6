//! The tests that `make test` leaves to `make long-test`.

mod arrivals;
mod clients;
mod concurrent_replace;
mod deletions;
mod directories;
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
mod retries;
mod sign_in;
mod signatures;
mod snapshots;
mod versions;
mod webhooks;
