//! Operations on buckets.

pub mod create;
pub mod delete;
pub(crate) mod policy;
pub(crate) mod read;
pub(crate) mod settings;
