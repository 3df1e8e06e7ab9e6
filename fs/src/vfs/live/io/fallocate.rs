//! fallocate, and lseek for data and holes.

use nix::errno::Errno;
use nix::libc;
use ozone_macros::boxed_async;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::vfs::arguments::{FileRange, Seek};
use crate::vfs::holes;
use crate::vfs::live::io::FileIo;
use crate::wire::{ByteRange, CommitRequest};

#[boxed_async]
impl FileIo {
    /// fallocate(2) with KEEP_SIZE, PUNCH_HOLE and ZERO_RANGE. An allocated range counts in `st_blocks`, and must
    /// fit into the free space and the quotas, but nothing is reserved for it.
    pub(crate) async fn fallocate(
        &self,
        caller: &Caller,
        range: FileRange,
        mode: i32,
    ) -> Result<()> {
        let file = self.handles.usable_file(range.handle)?;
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
        if grows {
            file.inode.kernel_grew(end);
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
        let commit = Box::pin(async {
            let _resize = self.invalidator.begin_resize(caller, &file.inode).await;
            self.committer.commit_allocation(&file, change).await
        });
        match zeros {
            true => {
                self.writer
                    .punch(&file.inode, range.offset..end, commit)
                    .await?
            }
            false => commit.await?,
        }
        file.inode.await_pages().await;
        Ok(())
    }

    /// lseek(2) with SEEK_DATA or SEEK_HOLE.
    pub(crate) async fn seek(&self, handle: u64, offset: u64, whence: Seek) -> Result<u64> {
        let file = self.handles.usable_file(handle)?;
        self.flusher.write_out(&file.inode).await;
        file.report_failure()?;
        self.queue.drain_inode(&file.inode).await?;
        self.requests.revalidate(&file.inode).await?;
        let run_at = |at| self.reader.run_at(&file.inode, at);
        holes::seek(file.inode.attr().size, offset, whence, run_at).await
    }
}
