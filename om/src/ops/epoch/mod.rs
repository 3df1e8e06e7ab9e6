//! Epochs, which make a step back in time explicit (docs/adr/0041).

mod begin;
pub(crate) mod witness;
