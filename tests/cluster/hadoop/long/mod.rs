//! The tests that `make test` leaves to `make long-test`.

mod defaults;
mod encryption;
mod hsync;
mod names;
mod reads;
mod rpc;
mod security;
mod writes;
