//! The state of directory listings, for all trees.

pub(crate) mod cursor;
pub(crate) mod positions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

use crate::cache::inode::Inode;
use crate::cache::leases::RequestEpoch;
use crate::cache::listing::cursor::Cursor;
use crate::wire::ReadDirResponse;

/// Number of entries per request to the OM.
pub(crate) const PAGE: u32 = 1000;
/// Lookups of files in one directory after which the mount lists it. It continues whenever their number has doubled,
/// or has grown by the interval.
const MIN_MISSES: u32 = 4;
const MISS_INTERVAL: u32 = 64;
/// This many listed entries cost about as much as one lookup.
pub(crate) const ENTRIES_PER_MISS: u32 = 32;

/// Returns how many entries of a directory to list ahead, if any, after the OM has found so many files in it.
pub(crate) fn entries_to_list(misses: u32) -> Option<u32> {
    let is_due =
        misses >= MIN_MISSES && (misses.is_power_of_two() || misses.is_multiple_of(MISS_INTERVAL));
    is_due.then(|| misses.saturating_mul(ENTRIES_PER_MISS).min(PAGE))
}
/// Positions of `.` and `..`.
pub(crate) const DOTS: u64 = 2;

/// An open directory.
pub(crate) struct DirHandle {
    pub(crate) inode: Arc<Inode>,
    pub(crate) cursor: tokio::sync::Mutex<Cursor>,
    pub(crate) next_page: parking_lot::Mutex<Option<NextPage>>,
    /// The directory's count of write-back errors when this handle last reported one.
    pub(crate) failures_seen: AtomicU64,
    /// Whether the kernel has opened the directory to find the name for a file handle.
    pub(crate) is_name_search: AtomicBool,
}

/// A request for the page that follows the one being read.
pub(crate) struct NextPage {
    pub(crate) after: Bytes,
    pub(crate) issued: RequestEpoch,
    pub(crate) reply: AbortOnDropHandle<Option<ReadDirResponse>>,
}
