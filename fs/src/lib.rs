//! The namespace as a mounted POSIX filesystem.
//!
//! `vfs` implements the system calls on top of the client, independently of the kernel. The `fuse` module serves it
//! through `/dev/fuse`. [`mount`] attaches it to a mount point: `/` lists volumes, `/vol` buckets, and `/vol/bucket/…`
//! files and directories.

// The futures of system calls are deeply nested, and the compiler recurses to lay them out.
#![recursion_limit = "256"]

mod assembly;
mod cache;
mod coherence;
mod counts;
mod data;
mod disk_cache;
mod errno;
mod fuse;
mod host;
mod kernel;
mod ledger;
mod locks;
mod mount;

pub mod profile;
mod session;
mod settings;
#[cfg(test)]
mod tests;
mod vfs;
mod write_back;
mod write_back_queue;

/// The messages of the OM's namespace protocol.
pub(crate) use ozone_client::proto as wire;

pub use disk_cache::DiskCacheStatus;
pub use errno::FsError;
pub use kernel::{KernelCache, NodeIds, Stale};
pub use mount::connection::is_connected;
pub use mount::device::serve_device;
pub use mount::identity::{fixed_traits, new_ledger};
pub use mount::options::{MountOptions, SUPPORTED_OPTIONS};
pub use mount::remount::remount;
pub use mount::takeover::{check_cluster, take_over};
pub use mount::watchdog::watch_servers;
pub use mount::{MountError, MountedFs, check, mount, reaper};
