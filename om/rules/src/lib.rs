//! The rules of the Ozone Manager: its database, the changes and queries of the namespace, and the checks of rights.
//!
//! This crate starts no server, so its tests need at most a directory. Each module imports only from those after it:
//! [`access`], [`state`], [`store`]. `ozone-om` builds its verbs on them.

pub mod access;
pub mod error;
pub mod state;
pub mod store;

use ozone_om_schema as tables;
