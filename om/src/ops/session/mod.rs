//! Operations on sessions, and on their open files, locks and blocks.

pub mod allocate_blocks;
mod delegate_directory;
pub(crate) mod delegations;
pub(crate) mod eviction;
pub(crate) mod finish;
pub(crate) mod keep_alive;
pub mod lifecycle;
mod locate_block;
pub mod lock;
pub(crate) mod open;
pub mod orphans;
