//! Operations on volumes.

pub mod create;
pub mod delete;
pub(crate) mod read;
