//! The tests that `make test` leaves to `make long-test`.

mod features;
