//! statfs.

use ozone_macros::boxed_async;

use crate::errno::Result;
use crate::vfs::Vfs;

/// Unit of the block counts, bytes.
pub(crate) const BLOCK: u32 = 4096;
/// Size of the object id space. Ids are never reused.
const MAX_OBJECT_IDS: u64 = 1 << 48;

/// Space and inode counts, as statfs(2) reports them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StatFs {
    /// Capacity, in blocks of [`BLOCK`] bytes.
    pub(crate) blocks: u64,
    /// Blocks that are free.
    pub(crate) free: u64,
    /// Blocks that may be written.
    pub(crate) available: u64,
    /// Total number of inodes, used and free.
    pub(crate) files: u64,
    /// Number of free inodes.
    pub(crate) files_free: u64,
}

#[boxed_async]
impl Vfs {
    /// Returns the cluster's inode counts, and its usable space at the replication factor of the bucket of `ino`. Under
    /// a quota, returns its limits and usage.
    pub(crate) async fn stat_fs(&self, ino: u64) -> Result<StatFs> {
        let dir = self.statfs_dir(ino)?;
        let stat = self.sessions.namespace().stat_fs(dir).await?;
        let blocks = |bytes: u64| bytes / u64::from(BLOCK);
        let files_free = stat
            .files_free
            .unwrap_or(MAX_OBJECT_IDS.saturating_sub(stat.files));
        Ok(StatFs {
            blocks: blocks(stat.capacity),
            free: blocks(stat.capacity.saturating_sub(stat.used)),
            available: blocks(stat.available),
            files: stat.files + files_free,
            files_free,
        })
    }
}
