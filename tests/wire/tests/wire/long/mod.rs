//! The tests that `make test` leaves to `make long-test`.

mod expensive_requests;
mod fuzz;
mod roles;
mod scm_replicas;
mod sessions;
