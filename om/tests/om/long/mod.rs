//! The tests that `make test` leaves to `make long-test`.

mod bounds;
mod compaction;
mod extreme_numbers;
mod journal;
mod prefixes;
mod runs;
mod snapshots;
