//! The state of a disk cache, which other processes read as an extended attribute of any file in the mount.

use std::io;
use std::path::Path;

use ozone_client::data::PAGE_BYTES;
use ozone_client::wire::encryption::{Suite, WINDOW};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// The attribute's name. Its value is JSON.
pub(crate) const STATUS_XATTR: &str = "system.ozone.disk_cache";
/// A read of this empty attribute announces a warmup. Setting one would need a writable mount.
pub(crate) const WARMUP_XATTR: &str = "system.ozone.disk_cache.warmup";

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

    /// Makes the cache in the mount of `path` store all data at its first read, until that has filled it once.
    pub fn announce_warmup(path: &Path) -> io::Result<()> {
        match rustix::fs::getxattr(path, WARMUP_XATTR, &mut [0_u8; 1][..]) {
            // An older mount stores all data anyway.
            Ok(_) | Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Returns the room that an unfragmented file needs if it is encrypted. A large plain one needs 3% less.
    ///
    /// A page has a header, and is padded to 4 KiB. Two adjacent pages both store the window between them.
    pub fn room_for(file_bytes: u64) -> u64 {
        let Some(last) = file_bytes.checked_sub(1) else {
            return 0;
        };
        padded(Suite::Authenticated.stored_length(file_bytes)) + last / PAGE_BYTES * padded(WINDOW)
    }
}

/// Returns the room of a page of `bytes`.
pub(super) fn padded(bytes: u64) -> u64 {
    const HEADER_BYTES: u64 = 128;
    (bytes + HEADER_BYTES).next_multiple_of(4096)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_for_a_file_holds_the_whole_windows_of_its_pages() {
        let content = Suite::Authenticated.capacity(WINDOW);
        for size in [0, 1, 3960, PAGE_BYTES, PAGE_BYTES + 4000, 20 * PAGE_BYTES] {
            let pages = (0..size.div_ceil(PAGE_BYTES)).map(|page| {
                let start = page * PAGE_BYTES / content * content;
                let end = ((page + 1) * PAGE_BYTES)
                    .next_multiple_of(content)
                    .min(size);
                padded(Suite::Authenticated.stored_length(end - start))
            });
            assert_eq!(
                DiskCacheStatus::room_for(size),
                pages.sum::<u64>(),
                "{size}"
            );
        }
    }
}
