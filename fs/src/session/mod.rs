//! The session with the OM, the requests that use it, and the state that ends with it.

pub mod callers;
pub mod lock_table;
pub mod own_changes;
pub mod sessions;
pub mod timeouts;
