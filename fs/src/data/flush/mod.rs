//! Flushes write buffers. The file's writer makes the data durable on datanodes and returns extents, which the mount
//! commits at the OM. fsync flushes synchronously, and so does close unless the commit can be queued. Age and memory
//! pressure trigger background flushes.

mod idle;
mod pump;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt, stream};
use nix::errno::Errno;
use ozone_client::FileWriter;
use ozone_client::data::ProgressWatch;
use ozone_common::backoff::Backoff;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use ozone_telemetry::request::carry;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::inode::file_data::FileData;
use crate::cache::inode::table::InodeTable;
use crate::cache::write_buffer::Commit;
use crate::cache::write_buffer::dirty_map::Piece;
use crate::data::commit::Committer;
use crate::data::flush::idle::IdleWriters;
use crate::errno::Result;
use crate::kernel::Stale;
use crate::kernel::invalidator::Invalidator;
use crate::session::lock_table::Locks;
use crate::session::losses::Losses;
use crate::session::sessions::Sessions;
use crate::session::tasks::Tasks;
use crate::session::timeouts::Timeouts;
use crate::settings::Settings;
use crate::wire;
use crate::wire::extent::Source;
use crate::write_back::content::ContentWriteBack;
use crate::write_back_queue::upload::store;
use crate::write_back_queue::{WRITE_BACK_AGE, WriteBackQueue};

/// Maximum number of concurrent flushes.
pub(crate) const FLUSH_CONCURRENCY: usize = 8;
/// Initial and maximum backoff after a failed flush.
pub(super) const BACKOFF: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_secs(5));
/// Time without a commit after which a file's writer is closed, unless the disks are full.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Empties write buffers.
pub(crate) struct Flusher {
    sync: bool,
    idle: IdleWriters,
    inodes: Arc<InodeTable>,
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    locks: Arc<Locks>,
    sessions: Arc<Sessions>,
    timeouts: Arc<Timeouts>,
    losses: Arc<Losses>,
    invalidator: Arc<Invalidator>,
    content: Arc<ContentWriteBack>,
    committer: Arc<Committer>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
}

#[boxed_async]
impl Flusher {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        inodes: &Arc<InodeTable>,
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        locks: &Arc<Locks>,
        sessions: &Arc<Sessions>,
        timeouts: &Arc<Timeouts>,
        losses: &Arc<Losses>,
        invalidator: &Arc<Invalidator>,
        content: &Arc<ContentWriteBack>,
        committer: &Arc<Committer>,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            sync: settings.sync,
            idle: IdleWriters::default(),
            inodes: inodes.clone(),
            dirty: dirty.clone(),
            queue: queue.clone(),
            locks: locks.clone(),
            sessions: sessions.clone(),
            timeouts: timeouts.clone(),
            losses: losses.clone(),
            invalidator: invalidator.clone(),
            content: content.clone(),
            committer: committer.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Commits the file's buffer. An error is recorded in the inode for its handles to report.
    pub(crate) async fn write_out(&self, inode: &Inode) {
        self.write_out_part(inode, Commit::All).await;
    }

    /// Returns when the write-back queue holds the file's buffer, or the OM has committed it. Large content is on the
    /// datanodes by then.
    pub(crate) async fn queue_or_write_out(self: &Arc<Self>, inode: &Arc<Inode>) {
        if !inode.has_unqueued_data() {
            return self.queue.await_records();
        }
        self.queue.wait_for_room().await;
        if self.content.queue_buffer(inode) {
            return;
        }
        if self.sync
            || self.locks.is_locked(inode.id)
            || !self.queue.is_delegated(inode.parent().parent_id)
        {
            return self.write_out(inode).await;
        }
        let (this, file) = (self.clone(), inode.clone());
        let mut flush = self
            .tasks
            .spawn("flush", carry(async move { this.write_out(&file).await }));
        loop {
            let queued = inode.data().commit_queued.notified();
            if inode.data().buffer.lock().is_queued() {
                return self.queue.await_records();
            }
            tokio::select! {
                _ = &mut flush => return,
                () = inode.data().writer.flushes.follow(queued) => {}
            }
        }
    }

    /// Returns the number of bytes freed.
    pub(super) async fn write_out_part(&self, inode: &Inode, scope: Commit) -> usize {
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
            let _ = self.timeouts.run_bounded(self.queue.drain()).await;
            if data.buffer.lock().is_clean() {
                self.release_idle(inode, writer).await;
                return 0;
            }
        }
        if inode.is_abandoned() {
            let freed = data.buffer.lock().abandon();
            self.dirty.budget().release(freed);
            self.dirty.untrack(inode);
            self.inodes.drop_unused(inode.id);
            return freed;
        }
        let flush = pin!(async {
            let outcome = self.persist(inode, data, writer, scope).await;
            self.end_flush(inode, writer, scope, outcome).await
        });
        // The calls that wait for the writer's lock follow this flush too.
        let flush = pin!(data.writer.flushes.follow(data.writer.flushes.scope(flush)));
        // A panic may drop data that has left the buffer. If it failed only this call, the next fsync would succeed.
        self.tasks.supervisor().watch_future("flush", flush).await
    }

    /// Drops the in-flight data, and after an error all buffered data. Returns the number of bytes freed.
    async fn end_flush(
        &self,
        inode: &Inode,
        writer: &mut Option<FileWriter>,
        scope: Commit,
        outcome: Result<()>,
    ) -> usize {
        let (data, lost) = (inode.data(), outcome.is_err());
        // An eviction has reported its loss, and later handles have no part in it.
        let is_reported = data.buffer.lock().is_lost();
        if let Some(error) = outcome.err().filter(|_| !is_reported) {
            tracing::error!(inode = inode.id, %error, "written data could not be committed: {}", inode.describe_loss());
            self.losses.record();
            if error.is_transient() || error.is(Errno::ETIMEDOUT) {
                data.may_commit_late.store(true, Ordering::Release);
            }
            inode.set_cached(None);
            inode.invalidate();
            inode.record_failure(error);
        }
        let freed = {
            // One guard: an emptied buffer admits the writes of new handles, which must stay.
            let mut buffer = data.buffer.lock();
            let flushed = buffer.finish_flush(scope, self.clock.monotonic());
            // Later writes would leave a gap in the file.
            flushed + if lost { buffer.abandon() } else { 0 }
        };
        if let Some(queue) = data.retry.lock().take() {
            // The queue may have stopped waiting.
            let _ = queue.send(!lost);
        }
        if lost {
            drop(
                self.invalidator
                    .spawn_invalidation(vec![vec![Stale::Inode(inode.id)]]),
            );
        }
        self.adapt_budget();
        self.dirty.budget().release(freed);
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
        let progress = ProgressWatch::default();
        let mut stalled = pin!(self.timeouts.stalled(&progress));
        // Starts at the first failure. Each attempt may send the same data again, so its progress extends only itself.
        let mut expired = pin!(self.timeouts.expired());
        let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
        for attempt in 1_u64.. {
            if data.buffer.lock().is_lost() {
                // A stream may have handed lost bytes to a writer of the next session.
                self.discard_writer(data, writer).await;
                return Err(Errno::EIO.into());
            }
            let sent = tokio::select! {
                biased;
                sent = progress.observe(self.send_and_commit(inode, data, writer, scope)) => sent,
                () = &mut stalled => {
                    self.discard_writer(data, writer).await;
                    return Err(Errno::ETIMEDOUT.into());
                }
            };
            let Err(error) = sent else { return Ok(()) };
            // A new writer may succeed where the old one has lost a block.
            let once_more = attempt == 1 && (error.is(Errno::EIO) || error.is(Errno::ESTALE));
            if !error.is_transient() && !once_more {
                return Err(error);
            }
            if inode.is_abandoned() {
                return Ok(());
            }
            if attempt.is_power_of_two() {
                tracing::warn!(inode = inode.id, attempt, %error, "flush failed: retrying");
            }
            tokio::select! {
                () = self.back_off(&mut backoff) => {}
                () = &mut stalled => return Err(error),
                () = &mut expired => return Err(error),
            }
        }
        Ok(())
    }

    /// Checks whether the session has expired, then sleeps with exponential backoff.
    pub(super) async fn back_off(&self, backoff: &mut Backoff) {
        self.sessions.probe().await;
        self.clock.sleep(backoff.next_delay()).await;
    }

    /// Frees the resources that a file no longer needs after a commit. No data may be in flight.
    async fn release_idle(&self, inode: &Inode, writer: &mut Option<FileWriter>) {
        self.dirty.untrack_if_clean(inode);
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
        self.dirty.budget().release(replaced);
        if pieces.is_empty() && data.buffer.lock().in_flight_bytes() == 0 {
            return Ok(());
        }
        let sent = data.forfeiture.cancels(self.send(inode, writer, pieces));
        let committed = match sent.await {
            Ok(extents) => {
                self.committer
                    .commit_extents(inode, data, extents, true)
                    .await
            }
            Err(error) => Err(error),
        };
        if committed.is_err() {
            self.discard_writer(data, writer).await;
        } else {
            self.release_blocks(inode, writer);
        }
        committed
    }

    /// Releases the finished blocks of a writer. The OM must have committed all extents that the writer has returned.
    pub(super) fn release_blocks(&self, inode: &Inode, writer: &mut Option<FileWriter>) {
        let Some(writer) = writer else { return };
        writer.committed();
        if writer.has_blocks()
            && let Some(inode) = self.inodes.peek(inode.id)
        {
            self.idle.note_commit(&inode, self.clock.monotonic());
        }
    }

    /// Releases the last blocks of open files that are no longer written.
    pub(super) fn close_idle_writers(&self) {
        let is_urgent = self.sessions.client().data().is_out_of_space();
        let timeout = if is_urgent {
            Duration::ZERO
        } else {
            IDLE_TIMEOUT
        };
        self.idle
            .close(self.clock.monotonic().saturating_sub(timeout));
    }

    pub(super) async fn send(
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
            self.content.resume_uploads();
        }
        Ok(extents)
    }

    async fn writer<'a>(
        &self,
        inode: &Inode,
        writer: &'a mut Option<FileWriter>,
    ) -> Result<&'a mut FileWriter> {
        let client = self.sessions.client();
        if let Some(writer) = writer {
            self.update_encryption(inode, writer);
            return Ok(writer);
        }
        let session = self.sessions.ensure_open().await?;
        Ok(writer.insert(self.sessions.data_of(inode).writer_with(
            inode.parent(),
            &session,
            inode.erasure_coding(),
            inode.encrypts(client.namespace()),
        )))
    }

    /// A file can get a key while it has a writer.
    fn update_encryption(&self, inode: &Inode, writer: &mut FileWriter) {
        let client = self.sessions.client();
        if inode.encrypts(client.namespace()) {
            writer.ensure_encrypted(|| client.data().new_secret());
        }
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
        let files = self.dirty.files();
        let files: Vec<_> = files.collect();
        stream::iter(&files)
            .for_each_concurrent(FLUSH_CONCURRENCY, |inode| self.write_out(inode))
            .await;
    }

    pub(super) fn is_aged(&self, data: &FileData) -> bool {
        let buffer = data.buffer.lock();
        let since = buffer.since().filter(|_| !buffer.is_streaming());
        since.is_some_and(|since| self.clock.monotonic().saturating_sub(since) >= WRITE_BACK_AGE)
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
