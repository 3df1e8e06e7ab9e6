//! Flushes write buffers. The file's writer makes the data durable on datanodes and returns extents, which the mount
//! commits at the OM. fsync flushes synchronously, and so does close unless the commit can be queued. Age and memory
//! pressure trigger background flushes.

pub mod pump;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt, stream};
use nix::errno::Errno;
use ozone_client::{ClientError, FileWriter};
use ozone_common::request::carry;

use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::cache::write_buffer::dirty_map::Piece;
use crate::cache::write_buffer::{Commit, FileData};
use crate::errno::Result;
use crate::kernel::invalidator::Stale;
use crate::vfs::Vfs;
use crate::wire;
use crate::wire::extent::Source;

/// Buffered data and queued changes are written back at about this age.
pub(crate) const WRITE_BACK_AGE: Duration = Duration::from_secs(1);
/// Interval between age checks.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// Maximum number of concurrent flushes.
pub(crate) const FLUSH_CONCURRENCY: usize = 8;

/// Makes `pieces` and all earlier data of `writer` durable, and returns their extents.
pub(crate) async fn store(
    writer: &mut FileWriter,
    pieces: Vec<Piece>,
) -> std::result::Result<Vec<wire::Extent>, ClientError> {
    for (offset, bytes) in pieces {
        writer.write(offset, bytes).await?;
    }
    writer.flush().await
}

/// Initial and maximum backoff after a failed flush.
pub(crate) const BACKOFF: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_secs(5));

impl Vfs {
    /// Makes all earlier writes to the file durable and commits them.
    pub(crate) async fn live_fsync(self: &Arc<Self>, handle: u64) -> Result<()> {
        let file = self.handles.file(handle)?;
        self.collect_mmap_writes(&file.inode).await?;
        file.inode.data().was_synced.store(true, Ordering::Relaxed);
        self.write_out(&file.inode).await;
        self.drain_inode(&file.inode).await?;
        self.report(&file)
    }

    /// Handles close(2) of one descriptor. Commits the data, so that other clients see it and errors are reported. In a
    /// delegated bucket, queues the commit.
    pub(crate) async fn live_flush(self: &Arc<Self>, handle: u64) -> Result<()> {
        let file = self.handles.file(handle)?;
        if !file.closing.swap(true, Ordering::Relaxed) {
            file.inode.begin_closing();
        }
        if !file.writable {
            return Ok(());
        }
        self.collect_mmap_writes(&file.inode).await?;
        self.populate_page_cache(&file).await;
        self.queue_or_write_out(&file.inode).await;
        // A child process may close its copy of the descriptor and ignore the error, so it stays for fsync.
        let synced = file.failures_seen.load(Ordering::Acquire);
        file.failures_closed.fetch_max(synced, Ordering::AcqRel);
        file.inode.report_failure(&file.failures_closed)
    }

    /// Fails with the write-back error that this handle has not reported yet, if any.
    pub(crate) fn report(&self, file: &FileHandle) -> Result<()> {
        file.inode.report_failure(&file.failures_seen)
    }

    /// Commits the file's buffer. An error is recorded in the inode for its handles to report.
    pub(crate) async fn write_out(&self, inode: &Inode) {
        self.write_out_part(inode, Commit::All).await;
    }

    /// Returns when the write-back queue holds the file's buffer, or the OM has committed it. Large content is on the
    /// datanodes by then.
    pub(crate) async fn queue_or_write_out(self: &Arc<Self>, inode: &Arc<Inode>) {
        if !inode.has_unqueued_data() {
            return;
        }
        self.write_back.wait_for_room().await;
        if self.queue_buffer(inode) {
            return;
        }
        if self.sync
            || self.locks.is_locked(inode.id)
            || !self.write_back.is_delegated(inode.parent().bucket_id)
        {
            return Box::pin(self.write_out(inode)).await;
        }
        let (vfs, file) = (self.clone(), inode.clone());
        let mut flush = tokio::spawn(carry(async move { vfs.write_out(&file).await }));
        loop {
            let queued = inode.data().commit_queued.notified();
            if inode.data().buffer.lock().is_queued() {
                return;
            }
            tokio::select! {
                _ = &mut flush => return,
                () = queued => {}
            }
        }
    }

    /// Returns the number of bytes freed.
    pub(crate) async fn write_out_part(&self, inode: &Inode, scope: Commit) -> usize {
        let Some(data) = inode.data_if_any() else {
            return 0;
        };
        let mut writer = data.writer.lock().await;
        let done = match scope {
            // Another task may have committed the old data meanwhile.
            Commit::Aged => !self.is_aged(data),
            _ => data.buffer.lock().is_clean(),
        };
        match done {
            true => 0,
            false => self.write_out_locked(inode, data, &mut writer, scope).await,
        }
    }

    pub(crate) async fn write_out_locked(
        &self,
        inode: &Inode,
        data: &FileData,
        writer: &mut Option<FileWriter>,
        scope: Commit,
    ) -> usize {
        if data.buffer.lock().is_queued() {
            // After a failure the data is committed again, which handles the error.
            let _ = self.timeouts.run_bounded(self.write_back.drain()).await;
            if data.buffer.lock().is_clean() {
                self.release_idle(inode, writer).await;
                return 0;
            }
        }
        if inode.is_abandoned() {
            let freed = data.buffer.lock().abandon();
            self.budget.release(freed);
            self.dirty.remove(&inode.id);
            self.inodes.drop_unused(inode.id);
            return freed;
        }
        let outcome = self.persist(inode, data, writer, scope).await;
        let lost = outcome.is_err();
        if let Err(error) = outcome {
            tracing::error!(inode = inode.id, %error, "written data could not be committed and is lost");
            self.count_loss();
            inode.set_cached(None);
            inode.invalidate();
            inode.record_failure(error);
            self.mark_mirror_stale(inode).await;
        }
        let mut freed = data.buffer.lock().finish_flush(scope, self.now());
        if let Some(queue) = data.retry.lock().take() {
            // The queue may have stopped waiting.
            let _ = queue.send(!lost);
        }
        if lost {
            // Later writes would leave a gap in the file.
            freed += data.buffer.lock().abandon();
            drop(self.spawn_invalidation(vec![vec![Stale::Inode(inode.id)]]));
        }
        self.budget.release(freed);
        self.release_idle(inode, writer).await;
        freed
    }

    /// Sends and commits, and retries while the cluster is unavailable. Fails on a permanent error or on timeout.
    async fn persist(
        &self,
        inode: &Inode,
        data: &FileData,
        writer: &mut Option<FileWriter>,
        scope: Commit,
    ) -> Result<()> {
        let mut expired = pin!(self.timeouts.expired());
        let mut pause = BACKOFF.0;
        for attempt in 1_u64.. {
            let sent = tokio::select! {
                biased;
                sent = self.send_and_commit(inode, data, writer, scope) => sent,
                () = &mut expired => {
                    self.discard_writer(data, writer).await;
                    return Err(Errno::ETIMEDOUT.into());
                }
            };
            let Err(error) = sent else { return Ok(()) };
            // A writer fails when its session ends, so a new writer may succeed.
            let once_more = attempt == 1 && (error.is(Errno::EIO) || error.is(Errno::ESTALE));
            if error.is_fenced() || (!error.is_transient() && !once_more) {
                return Err(error);
            }
            if inode.is_abandoned() {
                return Ok(());
            }
            if attempt.is_power_of_two() {
                tracing::warn!(inode = inode.id, attempt, %error, "flush failed: retrying");
            }
            tokio::select! {
                () = self.back_off(&mut pause) => {}
                () = &mut expired => return Err(error),
            }
        }
        Ok(())
    }

    /// Checks whether the session has expired, then sleeps with exponential backoff.
    pub(crate) async fn back_off(&self, pause: &mut Duration) {
        self.probe_session().await;
        self.clock.sleep(*pause).await;
        *pause = (*pause * 2).min(BACKOFF.1);
    }

    /// Removes the file from the dirty files, unless it has buffered data.
    pub(crate) fn untrack_if_clean(&self, inode: &Inode) {
        self.dirty
            .remove_if(&inode.id, |_, inode| inode.data().buffer.lock().is_clean());
    }

    /// Frees the resources that a file no longer needs after a commit. No data may be in flight.
    async fn release_idle(&self, inode: &Inode, writer: &mut Option<FileWriter>) {
        self.untrack_if_clean(inode);
        if !inode.is_open() {
            if let Some(writer) = writer.take() {
                writer.close().await;
            }
            self.inodes.drop_unused(inode.id);
        }
    }

    /// Hands unsent data to the writer and commits the resulting extents.
    async fn send_and_commit(
        &self,
        inode: &Inode,
        data: &FileData,
        writer: &mut Option<FileWriter>,
        scope: Commit,
    ) -> Result<()> {
        begin_use(data, writer).await;
        let outcome = self.use_writer(inode, data, writer, scope).await;
        data.buffer.lock().end_use();
        outcome
    }

    async fn use_writer(
        &self,
        inode: &Inode,
        data: &FileData,
        writer: &mut Option<FileWriter>,
        scope: Commit,
    ) -> Result<()> {
        let block_offset = writer.as_ref().map_or(0, FileWriter::block_offset);
        let (pieces, replaced) = data.buffer.lock().take(scope, block_offset);
        self.budget.release(replaced);
        if pieces.is_empty() && data.buffer.lock().in_flight_bytes() == 0 {
            return Ok(());
        }
        let committed = match self.send(inode, writer, pieces).await {
            Ok(extents) => self.commit_extents(inode, data, extents, true).await,
            Err(error) => Err(error),
        };
        if committed.is_err() {
            self.discard_writer(data, writer).await;
        }
        committed
    }

    pub(crate) async fn send(
        &self,
        inode: &Inode,
        writer: &mut Option<FileWriter>,
        pieces: Vec<Piece>,
    ) -> Result<Vec<wire::Extent>> {
        let extents = store(self.writer(inode, writer).await?, pieces).await?;
        if extents
            .iter()
            .any(|e| matches!(e.source, Some(Source::Block(_))))
        {
            self.upload_failed.store(false, Ordering::Relaxed);
        }
        Ok(extents)
    }

    async fn writer<'a>(
        &self,
        inode: &Inode,
        writer: &'a mut Option<FileWriter>,
    ) -> Result<&'a mut FileWriter> {
        if let Some(writer) = writer {
            return Ok(writer);
        }
        let session = self.session().await?;
        Ok(writer.insert(self.client.data().writer(inode.parent(), &session)))
    }

    /// Closes a failed writer. The next writer resends the in-flight data.
    async fn discard_writer(&self, data: &FileData, slot: &mut Option<FileWriter>) {
        data.buffer.lock().writer_failed();
        if let Some(broken) = slot.take() {
            broken.close().await;
        }
    }

    /// Commits all buffers, and waits for them.
    pub(crate) async fn flush_all(&self) {
        let files = self.dirty.iter().map(|entry| entry.value().clone());
        let files: Vec<_> = files.collect();
        stream::iter(&files)
            .for_each_concurrent(FLUSH_CONCURRENCY, |inode| self.write_out(inode))
            .await;
    }

    pub(crate) fn is_aged(&self, data: &FileData) -> bool {
        let since = data.buffer.lock().since();
        since.is_some_and(|since| self.now().saturating_sub(since) >= WRITE_BACK_AGE)
    }
}

/// Marks the writer as in use. If its previous user was cancelled, as at shutdown, discards the writer: its data must
/// not be assumed sent.
async fn begin_use(data: &FileData, writer: &mut Option<FileWriter>) {
    let cancelled = data.buffer.lock().begin_use();
    if cancelled && let Some(stale) = writer.take() {
        stale.close().await;
    }
}
