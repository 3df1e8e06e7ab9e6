//! copy_file_range: the OM shares the extents of the source with the target (docs/design/metadata.md).

use nix::errno::Errno;
use ozone_client::ClientError;
use ozone_macros::boxed_async;

use crate::cache::handles::FileHandle;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::ledger::change::Change;
use crate::vfs::arguments::FileRange;
use crate::vfs::live::io::FileIo;
use crate::wire::{CopyRangeRequest, InodeRef};

#[boxed_async]
impl FileIo {
    /// Commits all earlier writes to the file, and returns its location.
    pub(crate) async fn copy_source(&self, handle: u64) -> Result<InodeRef> {
        let file = self.handles.usable_file(handle)?;
        self.flusher.write_out(&file.inode).await;
        self.requests.revalidate(&file.inode).await?;
        file.check_not_evicted()?;
        Ok(file.inode.reference())
    }

    /// Replaces the range `to` by the content of `source` at `offset`. Returns the number of bytes.
    pub(crate) async fn copy_range(
        &self,
        caller: &Caller,
        (source, offset): (InodeRef, u64),
        to: FileRange,
    ) -> Result<u64> {
        let file = self.handles.usable_file(to.handle)?;
        let inode = &file.inode;
        if !file.writable {
            return Err(Errno::EBADF.into());
        }
        self.flusher.write_out(inode).await;
        file.check_no_loss()?;
        if caller.uid != 0 {
            self.attributes.kill_privileges(caller, inode).await?;
        }
        let mut rest = CopyRangeRequest {
            source: Some(source),
            source_offset: offset,
            target_offset: to.offset,
            length: to.length,
            ..Default::default()
        };
        let _resize = self.invalidator.begin_resize(caller, inode).await;
        let outcome = self.copy_pages(&file, &mut rest).await;
        let is_refused = outcome.as_ref().is_err_and(needs_data_copy);
        if outcome.is_err() && !is_refused {
            // The last request may have taken effect, and the kernel drops only the pages that the reply counts.
            inode.invalidate();
            let bytes = to.offset..to.offset + to.length;
            self.invalidator.drop_pages(inode, bytes).await;
        }
        inode.await_pages().await;
        match (outcome, to.length - rest.length) {
            (Err(_), 0) if is_refused => Err(Errno::EOPNOTSUPP.into()),
            (Err(error), 0) => Err(error),
            (_, copied) => {
                inode.kernel_grew(to.offset + copied);
                Ok(copied)
            }
        }
    }

    /// Advances `rest` until it is empty or the source ends.
    async fn copy_pages(&self, file: &FileHandle, rest: &mut CopyRangeRequest) -> Result<()> {
        while rest.length > 0 {
            let copied = self.committer.copy_page(file, rest).await?;
            if copied == 0 {
                break;
            }
            Change::record_copied(copied);
            rest.source_offset += copied;
            rest.target_offset += copied;
            rest.length = rest.length.saturating_sub(copied);
        }
        Ok(())
    }
}

/// Whether the request had no effect, and reads and writes may still succeed.
fn needs_data_copy(error: &FsError) -> bool {
    let FsError::Client(refusal) = error else {
        return false;
    };
    refusal.cannot_share()
        || matches!(refusal, ClientError::SessionExpired)
        || error.is(Errno::ESTALE)
        || error.is(Errno::ENOENT)
}
