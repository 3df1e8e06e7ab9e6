//! The Ozone Manager: the namespace of volumes, buckets, keys, directories and files.
//!
//! Each module imports only from those after it: [`server`], [`workers`], [`request`], [`ops`], [`leader`],
//! [`replica`], [`access`], [`state`], [`store`]. [`tables`] describes the stored data.

pub mod access;
pub mod error;
pub mod leader;
pub mod ops;
pub mod replica;
pub mod request;
pub mod server;
pub mod state;
pub mod store;
pub mod workers;

pub use error::{OmError, Result};
pub use ozone_tables as tables;
pub use server::{OmOptions, OmServer};
