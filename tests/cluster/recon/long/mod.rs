//! The tests that `make test` leaves to `make long-test`.

mod accounting;
mod api;
mod https;
mod metrics;
mod namespace_copy;
mod offers;
mod operations;
mod round_robin;
mod scale;
mod terminal;
