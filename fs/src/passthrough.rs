//! FUSE passthrough: the kernel reads a local block file directly, without requests to the mount (docs/adr/0004).

pub(crate) mod backing_file;
pub(crate) mod inode;
pub(crate) mod mmap_tracker;
pub(crate) mod policy;
