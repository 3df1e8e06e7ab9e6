//! write: under a delegation, bytes go into a buffer and the call returns. Long runs go to the datanodes
//! while the process continues, and a flush commits them. A write without a delegation asks for one ([`super::ranges`]), or
//! is committed first ([`super::write_through`]).
//!
//! Backpressure: over its limit of uncommitted data, the mount still buffers a write at once, but delays the reply.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use nix::errno::Errno;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use ozone_telemetry::request::carry;

use crate::cache::dirty_files::{Admission, DirtyFiles};
use crate::cache::handles::{FileHandle, HandleTable};
use crate::cache::inode::Inode;
use crate::cache::inode::change_guard::ChangeGuard;
use crate::cache::inode::privileges::{has_capabilities, has_privileges};
use crate::cache::write_buffer::request::Write;
use crate::cache::write_buffer::{WriteBuffer, Written};
use crate::data::flush::Flusher;
use crate::data::merge::{Stored, WriteBack};
use crate::data::ranges::RangeDelegations;
use crate::data::read::DataReader;
use crate::data::write_through::WriteThrough;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::Stale;
use crate::kernel::invalidator::Invalidator;
use crate::ledger::change::Change;
use crate::session::lock_table::Locks;
use crate::session::losses::Losses;
use crate::session::tasks::Tasks;
use crate::session::timeouts::Timeouts;
use crate::write_back::write_delegation::WriteDelegations;

/// A write of at least this many bytes may be acknowledged before its data is copied.
const EARLY_REPLY_SIZE: usize = 256 << 10;

/// A write that can be buffered without waiting.
pub(crate) struct AdmittedWrite<'a> {
    file: Arc<FileHandle>,
    write: Write,
    admission: Admission<'a>,
}

/// The conditions that delay the reply to a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReplyDelay {
    /// The dirty budget is exceeded.
    memory: bool,
    /// The kernel may cache stale pages of the range ([`crate::kernel::invalidator::pages`]).
    pages: bool,
}

/// Buffers writes, or passes them to [`WriteThrough`].
pub(crate) struct DataWriter {
    handles: Arc<HandleTable>,
    pub(super) dirty: Arc<DirtyFiles>,
    locks: Arc<Locks>,
    losses: Arc<Losses>,
    invalidator: Arc<Invalidator>,
    pub(super) delegations: Arc<WriteDelegations>,
    flusher: Arc<Flusher>,
    pub(super) ranges: Arc<RangeDelegations>,
    pub(super) reader: Arc<DataReader>,
    pub(super) write_through: Arc<WriteThrough>,
    pub(super) timeouts: Arc<Timeouts>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
}

#[boxed_async]
impl DataWriter {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        handles: &Arc<HandleTable>,
        dirty: &Arc<DirtyFiles>,
        locks: &Arc<Locks>,
        losses: &Arc<Losses>,
        invalidator: &Arc<Invalidator>,
        delegations: &Arc<WriteDelegations>,
        flusher: &Arc<Flusher>,
        ranges: &Arc<RangeDelegations>,
        reader: &Arc<DataReader>,
        write_through: &Arc<WriteThrough>,
        timeouts: &Arc<Timeouts>,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            handles: handles.clone(),
            dirty: dirty.clone(),
            locks: locks.clone(),
            losses: losses.clone(),
            invalidator: invalidator.clone(),
            delegations: delegations.clone(),
            flusher: flusher.clone(),
            ranges: ranges.clone(),
            reader: reader.clone(),
            write_through: write_through.clone(),
            timeouts: timeouts.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Admits a write that needs no asynchronous preparation. Returns `None` if it needs `Vfs::write`.
    pub(crate) fn admit_write(&self, write: Write) -> Result<Option<AdmittedWrite<'_>>> {
        let file = self.handles.file(write.handle)?;
        // First, because the checks of such a write need the row, which an inherited inode gets only in a task.
        if self.has_no_witness(&file, write) {
            return Ok(None);
        }
        self.begin_write(&file, write)?;
        if file.owners.get().is_some()
            || (bypasses_mappings(&file, write) && file.inode.uses_page_cache())
            || (write.kill_privileges && has_privileges(&file.inode))
            || (file.direct && (write.durable || has_capabilities(&file.inode)))
        {
            return Ok(None);
        }
        let admission = self.delegations.admit(&file.inode, write, false);
        Ok(admission.map(|admission| AdmittedWrite {
            file,
            write,
            admission,
        }))
    }

    /// Buffers an admitted write and calls `acknowledge` to acknowledge it. That may precede the copy: later reads
    /// still see the data, because they wait for the buffer's lock. If the reply must wait, returns that wait instead.
    pub(crate) fn buffer_write(
        self: &Arc<Self>,
        to: AdmittedWrite<'_>,
        data: &[u8],
        acknowledge: impl FnOnce(),
    ) -> Option<BoxFuture<'static, ()>> {
        let AdmittedWrite {
            file,
            write,
            admission,
        } = to;
        file.inode.note_edit(file.user.get());
        if write.from_mapping {
            self.after_write_back(&file.inode, write, data);
        } else if is_cached(&file, write) {
            file.inode.patch_bases(write.offset, data);
        }
        let memory = !self.dirty.budget().charge(data.len());
        let mut buffer = file.inode.data().buffer.lock();
        let unsent = file.inode.mark_unsent(&mut buffer);
        let offset = position(&file.inode, &buffer, write);
        let delay = ReplyDelay {
            memory,
            // Checked under the buffer's lock: a handle that is opened later reads the new data.
            pages: leaves_stale_pages(&file, write, buffer.is_cache_populated()),
        };
        let (wall_ns, now) = (self.clock.wall_ns(), self.clock.monotonic());
        // The first write must register the file as dirty before it is acknowledged.
        let reply_early = data.len() >= EARLY_REPLY_SIZE && !buffer.is_clean() && !delay.any();
        let mut acknowledge = Some(acknowledge);
        if let Some(acknowledge) = acknowledge.take_if(|_| reply_early) {
            acknowledge();
        }
        let written = buffer.write((offset, data), wall_ns, now);
        drop(buffer);
        self.account_write(&file.inode, written);
        drop(admission);
        self.correct_offset(&file, write, offset);
        if delay.any() {
            let (this, length) = (self.clone(), data.len() as u64);
            return Some(Box::pin(async move {
                Change::hold_until_reply(unsent);
                this.before_reply(&file, offset, length, delay).await
            }));
        }
        if let Some(acknowledge) = acknowledge {
            acknowledge();
        }
        None
    }

    /// Buffers a write or writes it through. Waits while the dirty budget is exceeded.
    pub(crate) async fn write(
        self: &Arc<Self>,
        caller: &Caller,
        file: &FileHandle,
        write: Write,
        data: &Bytes,
    ) -> Result<()> {
        let inode = &file.inode;
        let has_witness = !self.has_no_witness(file, write);
        if is_cached(file, write) {
            inode.patch_bases(write.offset, data);
        }
        let bypass = bypasses_mappings(file, write).then(|| inode.begin_bypass(write.bytes()));
        if bypass.is_some() && inode.uses_page_cache() {
            self.dirty.drain_admitted();
        }
        let Stored {
            offset,
            memory,
            has_conflict,
        } = match self.try_buffer(file, write, data, has_witness) {
            Some(buffered) => buffered,
            None => Box::pin(self.write_unadmitted(caller, file, write, data, has_witness)).await?,
        };
        if !has_witness {
            let _changing = ChangeGuard::new(inode);
            self.flusher.queue_or_write_out(inode).await;
        }
        if write.from_mapping {
            // Not earlier: the next server would find no stores in the resent pages.
            self.after_write_back(inode, write, data);
        }
        self.correct_offset(file, write, offset);
        let populated = inode.data().buffer.lock().is_cache_populated();
        let pages = leaves_stale_pages(file, write, populated);
        let delay = ReplyDelay { memory, pages };
        self.before_reply(file, offset, write.length as u64, delay)
            .await;
        if has_conflict {
            tracing::error!(
                inode = inode.id,
                name = ?inode.reference().name,
                offset,
                "stores to a mapping are refused, because they could undo another write: give each host its own pages, or use write(2)"
            );
            return Err(Errno::EIO.into());
        }
        Ok(())
    }

    /// Runs `change`, which clears `bytes` at the OM. A concurrent write-back would bring their old content back.
    pub(crate) async fn punch(
        &self,
        inode: &Arc<Inode>,
        bytes: Range<u64>,
        change: BoxFuture<'_, Result<()>>,
    ) -> Result<()> {
        if !inode.may_be_mapped() || !inode.uses_page_cache() {
            return change.await;
        }
        let turn = inode.data().unadmitted.lock().await;
        let _bypass = inode.begin_bypass(bytes.clone());
        self.dirty.drain_admitted();
        self.flusher.write_out(inode).await;
        change.await?;
        drop(turn);
        self.invalidator.drop_pages(inode, bytes).await;
        Ok(())
    }

    fn after_write_back(&self, inode: &Arc<Inode>, write: Write, data: &[u8]) {
        inode.note_write_back(write, data);
        self.invalidator.repair_last_page(inode, write.bytes().end);
    }

    /// Whether no descriptor may be left to report that the write has ended with this server.
    ///
    /// Suppose that a program maps a file, closes it, stores to it and exits. No further call could fail. So the reply waits
    /// until the pages are queued or committed, and after an earlier crash the kernel sends them again. The close of an
    /// object does not always reach its handle. The kernel writes the pages of all mappings through any one of their handles.
    fn has_no_witness(&self, file: &FileHandle, write: Write) -> bool {
        write.from_mapping
            && self.handles.are_recorded()
            && (file.inode.has_closing_writer() || file.owners.get().is_some())
    }

    /// Buffers a write under a new delegation, or else commits it.
    async fn write_unadmitted(
        self: &Arc<Self>,
        caller: &Caller,
        file: &FileHandle,
        write: Write,
        bytes: &Bytes,
        has_witness: bool,
    ) -> Result<Stored> {
        let (inode, data) = (&file.inode, file.inode.data());
        // The kernel may keep a page locked until the reply to this write.
        let _changing = (!file.direct || write.from_mapping).then(|| ChangeGuard::new(inode));
        let start = (self.clock.monotonic(), inode.page_fills().reads);
        let turn = data.unadmitted.lock().await;
        // During the wait, the kernel can drop the pages and read them again without these bytes.
        let _bypass = is_cached(file, write).then(|| inode.begin_bypass(write.bytes()));
        if data.buffer.lock().is_lost() {
            self.flusher.write_out(inode).await;
        }
        let buffering = async {
            for attempts in 0.. {
                self.check_writable(file, write)?;
                let buffered = self.try_buffer(file, write, bytes, has_witness);
                if buffered.is_some() || !self.ranges.acquire(inode, write, attempts).await? {
                    return Ok(buffered);
                }
            }
            Ok(None)
        };
        let stored = if write.from_mapping {
            let request = WriteBack {
                caller,
                file,
                write,
                pages: bytes,
                has_witness,
            };
            self.write_back(&request).await?
        } else if let Some(buffered) = self.timeouts.run_bounded(buffering).await? {
            buffered
        } else {
            let pieces = [(if write.append { 0 } else { write.offset }, bytes.clone())];
            Stored::at(
                self.write_through
                    .write(caller, file, write, &pieces, None)
                    .await?,
            )
        };
        drop(turn);
        if !file.direct {
            let end = stored.offset + write.length as u64;
            self.invalidator
                .drop_reread_pages(inode, stored.offset..end, start)
                .await;
            self.invalidator.before_partial_page(inode, end).await;
        }
        Ok(stored)
    }

    /// Buffers a write if that is allowed.
    fn try_buffer(
        self: &Arc<Self>,
        file: &FileHandle,
        write: Write,
        data: &[u8],
        has_witness: bool,
    ) -> Option<Stored> {
        let _admission = self.delegations.admit(&file.inode, write, true)?;
        Some(self.buffer(file, write, data, has_witness))
    }

    /// Buffers a write whose admission the caller holds.
    pub(super) fn buffer(
        self: &Arc<Self>,
        file: &FileHandle,
        write: Write,
        data: &[u8],
        has_witness: bool,
    ) -> Stored {
        let inode = &file.inode;
        let memory = !self.dirty.budget().charge(write.length);
        let (wall_ns, now) = (self.clock.wall_ns(), self.clock.monotonic());
        let mut buffer = inode.data().buffer.lock();
        if has_witness {
            Change::hold_until_reply(inode.mark_unsent(&mut buffer));
        }
        let offset = position(inode, &buffer, write);
        let written = buffer.write((offset, data), wall_ns, now);
        drop(buffer);
        self.account_write(inode, written);
        Stored {
            memory,
            ..Stored::at(offset)
        }
    }

    /// Handles an append that went to another `offset` than the kernel assumed, which leaves the kernel with a wrong
    /// size.
    fn correct_offset(&self, file: &FileHandle, write: Write, offset: u64) {
        if offset == write.offset {
            return;
        }
        file.inode.note_resized(write.offset + write.length as u64);
        if !file.direct {
            // O_APPEND was set by fcntl, so cached pages are wrong too. They stay locked until the reply.
            drop(
                self.invalidator
                    .spawn_invalidation(vec![vec![Stale::Inode(file.inode.id)]]),
            );
        }
    }

    /// Applies backpressure and invalidates stale pages before a write is acknowledged.
    async fn before_reply(&self, file: &FileHandle, offset: u64, length: u64, delay: ReplyDelay) {
        if delay.memory {
            self.dirty.signal_pressure();
            self.dirty.wait_for_room(&file.inode).await;
        }
        if delay.pages {
            let (inode, bytes) = (&file.inode, offset..offset + length);
            self.invalidator.drop_pages(inode, bytes.clone()).await;
            if inode.has_stores() && bytes.end == inode.attr().size {
                self.invalidator.extend_before_reply(inode, bytes).await;
            }
        }
    }

    pub(crate) fn writable(&self, write: Write) -> Result<Arc<FileHandle>> {
        let file = self.handles.file(write.handle)?;
        self.begin_write(&file, write).map(|()| file)
    }

    /// Checks a write, and records its effect on the kernel's pages and size.
    fn begin_write(&self, file: &FileHandle, write: Write) -> Result<()> {
        if !file.direct || write.from_mapping {
            file.inode.note_page_write();
        }
        self.check_writable(file, write)
            .inspect_err(|_| self.note_refusal(file, write))?;
        // Any other write does not protect its last page, and leaves the repair to the write-back.
        let is_protected = || file.inode.has_stores() && leaves_stale_pages(file, write, false);
        if is_cached(file, write) || is_protected() {
            file.inode.note_own_end(write.bytes().end);
        }
        file.inode
            .kernel_grew(write.offset.saturating_add(write.length as u64));
        Ok(())
    }

    /// Follows a failed write. The stores of a mapping have already succeeded, so they count as a loss, unless an earlier one
    /// has caused the refusal.
    pub(crate) fn note_refusal(&self, file: &FileHandle, write: Write) {
        file.inode.note_refused_write();
        if write.from_mapping && file.check_write(write).is_ok() {
            self.losses.record();
            file.inode.set_lost_stores(true);
        }
    }

    pub(super) fn check_writable(&self, file: &FileHandle, write: Write) -> Result<()> {
        if !file.writable {
            return Err(Errno::EBADF.into());
        }
        let lock = file.inode.with_row(|row| row.object_lock());
        let is_locked = lock.legal_hold()
            || lock
                .until
                .is_some_and(|it| it.wall_ms > self.clock.wall_ms());
        // In an object store, the write makes a new version.
        if is_locked && !file.inode.is_in_object_store() {
            // The file was locked while it was open. The OM would refuse only the commit.
            return Err(Errno::EPERM.into());
        }
        self.locks.check(file.inode.id)?;
        file.check_write(write)?;
        let end = write.offset.checked_add(write.length as u64);
        if end.is_none_or(|end| i64::try_from(end).is_err()) {
            return Err(Errno::EFBIG.into());
        }
        Ok(())
    }

    fn account_write(self: &Arc<Self>, inode: &Arc<Inode>, written: Written) {
        if written.first {
            self.dirty.track(inode);
        }
        self.dirty.budget().release(written.replaced);
        if written.wakes_pump {
            inode.data().writer.wake_holder();
        }
        if written.pump {
            let (this, file) = (self.clone(), inode.clone());
            let pump = carry(async move { this.flusher.pump(&file).await });
            self.tasks
                .spawn("pump", inode.data().writer.flushes.scope(pump));
        }
    }
}

/// The offset of a write that is about to be buffered.
fn position(inode: &Inode, buffer: &WriteBuffer, write: Write) -> u64 {
    match write.append {
        true => inode.with_row(|row| row.size).max(buffer.end()),
        false => write.offset,
    }
}

/// Whether write(2) has put the bytes into the page cache.
fn is_cached(file: &FileHandle, write: Write) -> bool {
    !(file.direct || write.unbuffered || write.from_mapping)
}

/// Whether the write goes past pages that may have stores.
fn bypasses_mappings(file: &FileHandle, write: Write) -> bool {
    file.direct && !write.from_mapping && file.inode.may_be_mapped()
}

/// Whether the kernel may cache stale pages after a write. After an asynchronous O_DIRECT write it keeps the pages that
/// another handle, possibly closed by now, has read meanwhile.
fn leaves_stale_pages(file: &FileHandle, write: Write, populated: bool) -> bool {
    match file.direct {
        true => !write.from_mapping && (populated || file.inode.uses_page_cache()),
        false => write.unbuffered && file.inode.was_shared(),
    }
}

impl ReplyDelay {
    fn any(self) -> bool {
        self.memory || self.pages
    }
}
