//! The settings of one mount.

use std::time::Duration;

use crate::ledger::Ledger;

/// Interval between age checks.
pub(crate) const TICK: Duration = Duration::from_millis(250);

/// The options that the components of a mount read.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// Describes the session to operators, for example by host and mount point.
    pub(crate) description: String,
    /// Limit of uncommitted data, in bytes.
    pub(crate) dirty_limit: usize,
    /// Number of cached inodes above which some are evicted.
    pub(crate) cached_inodes: usize,
    /// How long the kernel may cache names and attributes that no lease covers.
    pub(crate) ttl: Duration,
    /// How long to wait for an unavailable cluster; `None` waits indefinitely.
    pub(crate) soft: Option<Duration>,
    /// Whether every change is durable before its call returns.
    pub(crate) sync: bool,
    /// Whether the OM checks the rights of callers instead of the kernel. Requires a `ttl` of zero.
    pub(crate) asks_om: bool,
    /// Whether reading updates access times.
    pub(crate) relatime: bool,
    /// Whether all handles bypass the page cache.
    pub(crate) direct_io: bool,
    /// Whether the kernel can turn a write through its page cache into zeros.
    pub(crate) kernel_clears_writes: bool,
    /// Whether mkdir and rmdir in `.snapshot` fail.
    pub(crate) read_only_snapshots: bool,
    /// Whether the mount locks its root, which is a bucket, against other such mounts.
    pub(crate) is_exclusive: bool,
    /// Receives the state that the next server needs.
    pub(crate) ledger: Ledger,
}
