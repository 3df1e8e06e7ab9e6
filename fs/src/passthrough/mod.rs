//! FUSE passthrough: the kernel reads a local block file directly, without requests to the mount (docs/adr/0004).

pub mod mmap_writes;
pub mod policy;
