//! The namespace as a mounted POSIX filesystem.
//!
//! [`vfs`] implements the system calls on top of the client, independently of the kernel. The `fuse` module serves it
//! through `/dev/fuse`. [`mount`] attaches it to a mount point: `/` lists volumes, `/vol` buckets, and `/vol/bucket/…`
//! files and directories.

// The futures of system calls are deeply nested, and the compiler recurses to lay them out.
#![recursion_limit = "256"]

mod alias;
mod attr;
mod boot_clock;
mod data;
mod delegation;
mod drop_behind;
mod errno;
mod failures;
mod fuse;
pub mod guard;
mod handle;
mod inner_mounts;
mod inode;
mod leases;
mod locks;
mod mount;
mod mountpoint;
mod name_cache;
mod objects;
mod options;
mod passthrough;
mod processes;
pub mod profile;
mod quotas;
mod snapshot_inodes;
pub mod vfs;
mod write_back_queue;

/// The messages of the OM's namespace protocol.
pub(crate) use ozone_client::proto as wire;

pub use attr::{Attr, AttrReply};
pub use errno::FsError;
pub use mount::{MountError, MountedFs, check, mount};
pub use options::{MountOptions, SUPPORTED_OPTIONS};
