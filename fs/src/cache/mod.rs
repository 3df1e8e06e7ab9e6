//! The mount's state in memory: inodes, names, handles, buffered data, and the leases that cover them.
//!
//! No code here calls the OM or notifies the kernel.

pub(crate) mod alias;
pub(crate) mod attr;
mod budget;
pub(crate) mod dirty_files;
pub(crate) mod handles;
pub(crate) mod implied;
pub(crate) mod inode;
pub(crate) mod invalidations;
pub(crate) mod leases;
pub(crate) mod listing;
pub(crate) mod names;
pub(crate) mod numbers;
pub(crate) mod page_bases;
pub(crate) mod snapshot_inodes;
pub(crate) mod write_buffer;
