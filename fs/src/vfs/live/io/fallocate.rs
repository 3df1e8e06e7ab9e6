//! fallocate, and lseek for data and holes.

use nix::errno::Errno;
use nix::libc;

use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::vfs::arguments::FileRange;
use crate::vfs::live::io::FileIo;
use crate::wire::{ByteRange, CommitRequest, Extent};

/// Number of extents per request to the OM.
const EXTENTS_PER_REQUEST: u32 = 1000;

impl FileIo {
    /// fallocate(2) with KEEP_SIZE, PUNCH_HOLE and ZERO_RANGE. An allocated range counts in `st_blocks`, and must
    /// fit into the free space and the quotas, but nothing is reserved for it.
    pub(crate) async fn fallocate(
        &self,
        caller: &Caller,
        range: FileRange,
        mode: i32,
    ) -> Result<()> {
        let file = self.handles.file(range.handle)?;
        if !file.writable {
            return Err(Errno::EBADF.into());
        }
        let Some(end) = range
            .offset
            .checked_add(range.length)
            .filter(|end| i64::try_from(*end).is_ok())
        else {
            return Err(Errno::EFBIG.into());
        };
        let (zeros, grows) = match mode {
            0 => (false, true),
            libc::FALLOC_FL_KEEP_SIZE => (false, false),
            libc::FALLOC_FL_ZERO_RANGE => (true, true),
            m if m == libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE => (true, false),
            m if m == libc::FALLOC_FL_ZERO_RANGE | libc::FALLOC_FL_KEEP_SIZE => (true, false),
            _ => return Err(Errno::EOPNOTSUPP.into()),
        };
        if zeros {
            self.passthrough.collect_mmap_writes(&file.inode).await?;
        }
        self.flusher.write_out(&file.inode).await;
        file.report_failure()?;
        let allocates = mode & libc::FALLOC_FL_PUNCH_HOLE == 0;
        // Exact unless the file has holes outside the range.
        let holes = file
            .inode
            .with_row(|row| row.size.max(end).saturating_sub(row.allocated));
        if allocates && holes > 0 {
            self.committer
                .check_space(&file.inode, holes.min(range.length))
                .await?;
        }
        if caller.uid != 0 {
            self.attributes.kill_privileges(caller, &file.inode).await?;
        }
        let hole = ByteRange {
            offset: range.offset,
            length: range.length,
        };
        let change = CommitRequest {
            holes: if zeros { vec![hole] } else { Vec::new() },
            preallocate: allocates.then_some(hole),
            size: if grows { end } else { 0 },
            ..Default::default()
        };
        self.mirrors.follow_moves(&file.inode).await;
        let _resize = self.invalidator.begin_resize(caller, &file.inode).await;
        self.committer.commit(&file.inode, change, false).await?;
        self.mirrors.sync_backing_file(&file.inode).await;
        file.inode.await_pages().await;
        Ok(())
    }

    /// lseek(2) with SEEK_DATA or SEEK_HOLE.
    pub(crate) async fn seek(&self, handle: u64, offset: u64, whence: i32) -> Result<u64> {
        let file = self.handles.file(handle)?;
        self.passthrough.collect_mmap_writes(&file.inode).await?;
        self.flusher.write_out(&file.inode).await;
        file.report_failure()?;
        self.requests.revalidate(&file.inode).await?;
        let size = file.inode.attr().size;
        if offset >= size {
            return Err(Errno::ENXIO.into());
        }
        let data = match whence {
            libc::SEEK_DATA => true,
            libc::SEEK_HOLE => false,
            _ => return Err(Errno::EINVAL.into()),
        };
        match self.find(&file.inode, offset, size, data).await? {
            Some(found) => Ok(found),
            None if data => Err(Errno::ENXIO.into()),
            None => Ok(size),
        }
    }

    /// Returns the first offset from `offset` on that holds data, or that is in a hole if `data` is false.
    async fn find(&self, inode: &Inode, offset: u64, size: u64, data: bool) -> Result<Option<u64>> {
        let mut at = offset;
        while at < size {
            let page = self
                .requests
                .call_with_location(inode, |location| {
                    self.sessions.namespace().get_extents(
                        location,
                        at,
                        size - at,
                        EXTENTS_PER_REQUEST,
                    )
                })
                .await?;
            let (found, end) = scan(&page.extents, at, data);
            if found.is_some_and(|found| found < size) {
                return Ok(found);
            }
            if !page.more || end == at {
                // The rest of the file is a hole.
                return Ok((!data && end < size).then_some(end));
            }
            at = end;
        }
        Ok(None)
    }
}

/// Searches from `at` for data, or for a hole between extents. Also returns the end of the scanned extents.
fn scan(extents: &[Extent], mut at: u64, data: bool) -> (Option<u64>, u64) {
    for extent in extents {
        let end = extent.file_offset.saturating_add(extent.length);
        if end <= at {
            continue;
        }
        if data {
            return (Some(at.max(extent.file_offset)), end);
        }
        if extent.file_offset > at {
            return (Some(at), end);
        }
        at = end;
    }
    (None, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extents(ranges: &[(u64, u64)]) -> Vec<Extent> {
        let extent = |(from, to): &(u64, u64)| Extent {
            file_offset: *from,
            length: to - from,
            source: None,
        };
        ranges.iter().map(extent).collect()
    }

    #[test]
    fn holes_lie_between_extents_that_do_not_touch() {
        let map = extents(&[(0, 10), (10, 20), (30, 40)]);
        assert_eq!(scan(&map, 5, false), (Some(20), 40));
        assert_eq!(scan(&map, 25, false), (Some(25), 40));
        assert_eq!(scan(&map[..2], 5, false), (None, 20));
        assert_eq!(scan(&map[2..], 35, false), (None, 40));
    }

    #[test]
    fn data_begins_where_an_extent_does() {
        let map = extents(&[(10, 20), (30, 40)]);
        assert_eq!(scan(&map, 0, true).0, Some(10));
        assert_eq!(scan(&map, 15, true).0, Some(15));
        assert_eq!(scan(&map, 20, true).0, Some(30));
        assert_eq!(scan(&map, 40, true).0, None);
    }
}
