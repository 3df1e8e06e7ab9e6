//! Prefetches a file range into the page cache using huge pages, which speeds up repeated reads.

use std::fs::File;
use std::io;

use memmap2::{Advice, MmapOptions};

/// Blocks until the range is cached. Falls back to small pages if the kernel or filesystem has no huge pages.
pub(super) fn populate(file: &File, offset: u64, length: usize) -> io::Result<()> {
    // SAFETY: the mapping is never dereferenced, so concurrent changes to the file are harmless. It is only passed to
    // `madvise`, which returns an error for pages that do not exist.
    #[allow(unsafe_code)]
    let map = unsafe { MmapOptions::new().offset(offset).len(length).map(file) }?;
    // Best effort: on failure the kernel uses its normal page size.
    let _ = map.advise(Advice::HugePage);
    // Otherwise the kernel may read a further huge page after the range.
    let _ = map.advise(Advice::Random);
    map.advise(Advice::PopulateRead)
}
