//! The Ozone Manager: the namespace of volumes, buckets, keys, directories and files.
//!
//! Each module imports only from those after it: [`server`], [`workers`], [`request`], [`ops`], [`leader`],
//! [`replica`], [`access`], [`state`], [`store`]. The last three come from `ozone-om-rules`. [`tables`] describes
//! the stored data.

// The futures of requests are deeply nested, and the compiler recurses to prove them `Send`.
#![recursion_limit = "256"]

pub mod leader;
pub mod ops;
pub mod replica;
pub mod request;
pub mod server;
pub mod workers;

pub use error::{OmError, Result};
pub use ozone_om_rules::{access, error, state, store};
pub use ozone_om_schema as tables;
pub use server::{OmOptions, OmServer};
