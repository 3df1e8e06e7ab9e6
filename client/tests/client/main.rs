//! Tests the client against a fake OM and fake datanodes on loopback, which inject lost replies, crashes, corruption
//! and delays.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cluster;
mod faults;
mod flushes;
mod garbage;
mod group_commit;
mod node;
mod objects;
mod om;
mod om_calls;
mod reads;
mod sessions;
mod wide_streams;
mod writes;
