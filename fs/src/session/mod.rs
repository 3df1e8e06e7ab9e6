//! The session with the OM, the requests that use it, and the state that ends with it.

mod bucket_lock;
pub(crate) mod callers;
pub(crate) mod eviction;
pub(crate) mod lock_holders;
pub(crate) mod lock_table;
pub(crate) mod losses;
pub(crate) mod release_queue;
pub(crate) mod requests;
pub(crate) mod sessions;
pub(crate) mod tasks;
pub(crate) mod timeouts;
