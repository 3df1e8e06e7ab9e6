//! The mount's state in memory: inodes, names, handles, buffered data, and the leases that cover them.
//!
//! No code here calls the OM or notifies the kernel.

pub mod alias;
pub mod attr;
pub mod backing_file;
pub mod budget;
pub mod handles;
pub mod inode;
pub mod leases;
pub mod listing;
pub mod names;
pub mod write_buffer;
