//! Epochs, which make a step back in time explicit (docs/design/raft.md).

mod begin;
pub(crate) mod witness;
