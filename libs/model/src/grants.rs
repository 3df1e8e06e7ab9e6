//! The capabilities of sessions, and the requests that conflict with them (docs/design/caching.md).
//!
//! The OM and the model of the protocol both decide by [`conflicts`].

use std::ops::Range;
use std::time::Duration;

use ozone_proto::namespace::{ByteRange, WriteStamp};

use crate::RangeSet;

/// Every byte of a file. The size and the times depend on all of them.
pub const ALL_BYTES: Range<u64> = 0..u64::MAX;
/// For a request that depends only on names, owners, modes and extended attributes.
pub const NO_BYTES: Range<u64> = 0..0;

/// For this long after its last renewal, the kernel of a silent mount may serve the cached pages of open files. A change of
/// such a file waits until then. It outlasts an election, so that a new leader costs no mount its pages.
pub const PAGE_LEASE: Duration = Duration::from_secs(10);

/// The most paths of recovered files that a mount reports, and the most bytes of each.
pub const MAX_RECOVERED_PATHS: usize = 16;
/// See [`MAX_RECOVERED_PATHS`].
pub const MAX_RECOVERED_PATH_BYTES: usize = 4096;

/// Distance between the ids of a session and its successor; above every id that the OM allocates.
pub const SESSION_STEP: u64 = 1 << 48;

/// The object whose lease covers the names of snapshots that a session has looked up, in all buckets. A mount then has one
/// grant, however many snapshots it reads. No inode or prefix has this id.
pub const SNAPSHOT_NAMES: u64 = 1 << 60;

/// Returns the log index of the last change in `stamp` that neither `session` nor one of its predecessors has made.
pub fn foreign_index(stamp: WriteStamp, session: u64) -> u64 {
    match stamp.writer == session % SESSION_STEP {
        true => stamp.foreign_index,
        false => stamp.index,
    }
}

bitflags::bitflags! {
    /// The capabilities in one session's grant for one inode.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
    pub struct Caps: u8 {
        /// It may have attributes, names or pages in its cache. This is the *lease*, which a second of silence ends.
        const CACHE = 1;
        /// It has the file open for writing.
        const WRITER = 1 << 1;
        /// It may buffer changes of the directory, of its entries, and of those of its files that it caches.
        const BUFFER_NAMES = 1 << 2;
        /// It may buffer the close and the attributes of a file that it has created, or the attributes and the names of
        /// a file that has several.
        const BUFFER_ATTRS = 1 << 3;
        /// It may buffer writes to some bytes of the file.
        const BUFFER_DATA = 1 << 4;
        /// Any of these is a *delegation*, which lasts until it is returned or its session is evicted.
        const BUFFER = Self::BUFFER_NAMES.bits() | Self::BUFFER_ATTRS.bits() | Self::BUFFER_DATA.bits();
    }
}

/// The access that a client wants to an inode.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Intent {
    /// Read its metadata and these bytes.
    Read(Range<u64>),
    /// Change its metadata and these bytes, at the OM or in a buffer.
    Change(Range<u64>),
    /// Cache it.
    Cache,
    /// Cache it, and open it without a request.
    OpenLocally,
}

/// Returns the capabilities that another session must give up before `wanted` may proceed. That session holds `held`,
/// and may buffer writes to the bytes `buffered`.
pub fn conflicts(held: Caps, buffered: &RangeSet, wanted: &Intent) -> Caps {
    let buffers = |bytes| match buffered.overlaps(bytes) {
        true => Caps::BUFFER,
        false => Caps::BUFFER - Caps::BUFFER_DATA,
    };
    held & match wanted {
        Intent::Read(bytes) => buffers(bytes),
        Intent::Change(bytes) => buffers(bytes) | Caps::CACHE,
        Intent::Cache => Caps::BUFFER,
        Intent::OpenLocally => Caps::BUFFER | Caps::WRITER,
    }
}

/// Reads the form of requests.
pub fn bytes_of(range: ByteRange) -> Range<u64> {
    range.offset..range.offset.saturating_add(range.length)
}

/// Returns the form of requests.
pub fn byte_range(bytes: &Range<u64>) -> ByteRange {
    ByteRange {
        offset: bytes.start,
        length: bytes.end.saturating_sub(bytes.start),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffered_writes_conflict_only_with_their_own_bytes_and_with_caches() {
        let (held, mut buffered) = (Caps::BUFFER_DATA, RangeSet::default());
        buffered.insert(10..20);
        for (wanted, is_conflict) in [
            (Intent::Read(NO_BYTES), false),
            (Intent::Read(0..10), false),
            (Intent::Change(20..30), false),
            (Intent::Read(19..21), true),
            (Intent::Change(ALL_BYTES), true),
            (Intent::Cache, true),
        ] {
            let found = conflicts(held, &buffered, &wanted);
            assert_eq!(found == held, is_conflict, "{wanted:?}");
        }
    }

    #[test]
    fn a_cache_conflicts_only_with_changes_and_a_writer_only_with_local_opens() {
        let of = |wanted| conflicts(Caps::CACHE | Caps::WRITER, &RangeSet::default(), &wanted);
        assert_eq!(
            of(Intent::Read(ALL_BYTES)) | of(Intent::Cache),
            Caps::empty()
        );
        assert_eq!(of(Intent::Change(NO_BYTES)), Caps::CACHE);
        assert_eq!(of(Intent::OpenLocally), Caps::WRITER);
    }
}
