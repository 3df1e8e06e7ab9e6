//! The tests that `make test` leaves to `make long-test`.

mod backups;
mod clients;
mod command;
mod containers;
mod datanodes;
mod disks;
mod encryption;
mod evidence;
mod map;
mod mirrors;
mod racks;
mod services;
mod slowness;
mod space;
mod stripes;
mod times;
