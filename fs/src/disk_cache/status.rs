//! The state of a disk cache, which other processes read as an extended attribute of any file in the mount.

use std::io;
use std::path::Path;

use ozone_client::data::PAGE_BYTES;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// The attribute's name. Its value is JSON.
pub(crate) const STATUS_XATTR: &str = "system.ozone.disk_cache";

/// The state of a disk cache. The counters start with the mount.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DiskCacheStatus {
    /// Why the cache stores nothing now.
    pub problem: Option<String>,
    /// The room for pages and their padding.
    pub capacity_bytes: u64,
    /// Data read from the cache.
    pub hit_bytes: u64,
    /// Data from datanodes that the cache has stored.
    pub written_bytes: u64,
    /// Data from datanodes that the cache could not store.
    pub dropped_bytes: u64,
    /// Reads that failed, timed out or found damaged data.
    pub read_errors: u64,
}

impl DiskCacheStatus {
    /// Asks the mount of `path`, which first writes its queued pages. Returns `None` if it has no disk cache.
    pub fn of(path: &Path) -> io::Result<Option<Self>> {
        let mut value = [0_u8; 16 << 10];
        match rustix::fs::getxattr(path, STATUS_XATTR, &mut value[..]) {
            Ok(length) => Ok(Some(serde_json::from_slice(&value[..length])?)),
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Returns the room that an unfragmented file needs. A page has a header, and is padded to 4 KiB.
    pub fn room_for(file_bytes: u64) -> u64 {
        const HEADER_BYTES: u64 = 128;
        let padded = |bytes: u64| (bytes + HEADER_BYTES).next_multiple_of(4096);
        let rest = file_bytes % PAGE_BYTES;
        file_bytes / PAGE_BYTES * padded(PAGE_BYTES) + if rest == 0 { 0 } else { padded(rest) }
    }
}
