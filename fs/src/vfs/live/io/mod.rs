//! The calls on an open file: read, write, fsync and close.

mod copy;
mod fallocate;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;

use crate::cache::handles::HandleTable;
use crate::cache::write_buffer::request::Write;
use crate::data::commit::Committer;
use crate::data::flush::Flusher;
use crate::data::read::DataReader;
use crate::data::write::DataWriter;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::invalidator::Invalidator;
use crate::session::requests::Requests;
use crate::vfs::live::attributes::Attributes;
use crate::write_back::quota_modes::QuotaModes;
use crate::write_back_queue::WriteBackQueue;

/// Serves open files.
pub(crate) struct FileIo {
    handles: Arc<HandleTable>,
    queue: Arc<WriteBackQueue>,
    invalidator: Arc<Invalidator>,
    requests: Arc<Requests>,
    quota_modes: Arc<QuotaModes>,
    committer: Arc<Committer>,
    flusher: Arc<Flusher>,
    reader: Arc<DataReader>,
    writer: Arc<DataWriter>,
    attributes: Arc<Attributes>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl FileIo {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        handles: &Arc<HandleTable>,
        queue: &Arc<WriteBackQueue>,
        invalidator: &Arc<Invalidator>,
        requests: &Arc<Requests>,
        quota_modes: &Arc<QuotaModes>,
        committer: &Arc<Committer>,
        flusher: &Arc<Flusher>,
        reader: &Arc<DataReader>,
        writer: &Arc<DataWriter>,
        attributes: &Arc<Attributes>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            handles: handles.clone(),
            queue: queue.clone(),
            invalidator: invalidator.clone(),
            requests: requests.clone(),
            quota_modes: quota_modes.clone(),
            committer: committer.clone(),
            flusher: flusher.clone(),
            reader: reader.clone(),
            writer: writer.clone(),
            attributes: attributes.clone(),
            clock: clock.clone(),
        })
    }

    /// Reads up to `len` bytes; fewer only at the end of the file.
    pub(super) async fn read(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        let file = self.handles.usable_file(handle)?;
        self.reader.read(&file, offset, len, false).await
    }

    /// `Vfs::read` for the kernel's page cache. Fails with EINTR to have the read repeated.
    pub(super) async fn read_pages(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        let arrived = self.clock.monotonic();
        loop {
            let file = self.handles.file(handle)?;
            file.inode.note_page_read(self.clock.monotonic());
            file.check_not_evicted()?;
            let data = self.reader.read(&file, offset, len, true).await?;
            file.inode.note_page_read(self.clock.monotonic());
            if data.len() == len {
                return Ok(data);
            }
            let (inode, end) = (&file.inode, offset + data.len() as u64);
            inode.data().end.lock().padding = Some((end, arrived));
            self.invalidator
                .await_truncation(inode, end, len - data.len(), arrived)
                .await;
            if inode.attr().size > end {
                continue;
            }
            if inode.size_before_shrink() > end {
                self.invalidator.lower_size(inode, end, arrived).await?;
            }
            return Ok(data);
        }
    }

    /// Clears the file's privileges, and writes.
    pub(super) async fn write(&self, caller: &Caller, write: Write, data: Bytes) -> Result<()> {
        let file = self.writer.writable(write)?;
        let inode = &file.inode;
        if write.from_mapping {
            let checked = self.requests.refuse_stores_under_lost_lock(&file).await;
            checked.inspect_err(|_| self.writer.note_refusal(&file, write))?;
        }
        if write.kill_privileges {
            self.attributes.kill_privileges(caller, inode).await?;
        } else if file.direct {
            // For cached writes the kernel does this itself.
            self.attributes.kill_capabilities(caller, inode).await?;
        }
        self.quota_modes.learn(inode).await;
        let written = self.writer.write(caller, &file, write, &data).await;
        written.inspect_err(|_| self.writer.note_refusal(&file, write))
    }

    /// Makes all earlier writes to the file durable and commits them.
    pub(super) async fn fsync(&self, handle: u64) -> Result<()> {
        let file = self.handles.file(handle)?;
        // The kernel sends this request only after it has reported a refused write-back.
        file.inode.set_lost_stores(false);
        file.inode.data().was_synced.store(true, Ordering::Relaxed);
        self.flusher.write_out(&file.inode).await;
        self.queue.drain_inode(&file.inode).await?;
        file.report_failure()?;
        if file.inode.is_open_once() {
            // A program may open a file again to sync it.
            file.inode.report_loss()?;
        }
        file.check_not_evicted()
    }

    /// Handles close(2) of one descriptor. Commits the data, so that other clients see it and errors are reported. In a
    /// delegated directory, queues the commit.
    pub(super) async fn flush(&self, handle: u64) -> Result<()> {
        let file = self.handles.file(handle)?;
        if !file.closing.swap(true, Ordering::Relaxed) {
            file.inode.begin_closing(file.writable);
            if file.writable {
                self.handles.update_record(handle);
            }
        }
        if !file.writable {
            return Ok(());
        }
        self.invalidator.populate_page_cache(&file).await;
        self.flusher.queue_or_write_out(&file.inode).await;
        // A child process may close its copy of the descriptor and ignore the error, so it stays for fsync.
        let synced = file.failures_seen.load(Ordering::Acquire);
        file.failures_closed.fetch_max(synced, Ordering::AcqRel);
        file.inode.report_failure(&file.failures_closed)
    }
}
