//! write: under a lease or a delegation, bytes go into a buffer and the call returns. Long runs go to the datanodes
//! while the process continues, and a flush commits them. Other writes are committed first ([`super::write_through`]).
//!
//! Backpressure: over its limit of uncommitted data, the mount still buffers a write at once, but delays the reply.

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::wire::UNFENCED;
use ozone_common::request::carry;

use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::cache::write_buffer::{WriteBuffer, Written};
use crate::errno::Result;
use crate::kernel::invalidator::Stale;
use crate::vfs::live::attributes::{has_capabilities, has_privileges};
use crate::vfs::{Caller, Vfs};
use crate::wire::WriteMode;
use crate::write_back::write_delegation::Admission;

/// A write of at least this many bytes may be acknowledged before its data is copied.
const EARLY_REPLY_SIZE: usize = 256 << 10;

/// The kernel splits a write after 256 pages, the first of which may be partial: a longer part may not be the last.
const SPLIT_THRESHOLD: usize = 255 << 12;

/// The parameters of a write.
#[derive(Debug, Clone, Copy)]
pub struct Write {
    /// File handle.
    pub handle: u64,
    /// File offset in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub length: usize,
    /// Whether the write appends (O_APPEND). The kernel's `offset` may then be stale.
    pub append: bool,
    /// Whether the write clears suid, sgid and capabilities.
    pub kill_privileges: bool,
    /// Whether O_DSYNC is set. The mount implements it for direct handles, the kernel for others.
    pub durable: bool,
    /// Whether O_DIRECT is set.
    pub unbuffered: bool,
    /// Identifies the caller's descriptor table. A write from the page cache has none.
    pub lock_owner: Option<u64>,
}

impl Write {
    /// Returns the commit mode for a write-through.
    pub(crate) fn mode(self) -> WriteMode {
        match self.append {
            false => WriteMode::WriteThrough,
            true if self.length > SPLIT_THRESHOLD => WriteMode::AppendPart,
            true => WriteMode::Append,
        }
    }
}

/// A write that can be buffered without waiting.
pub struct AdmittedWrite<'a> {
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

impl Vfs {
    /// Admits a write that needs no asynchronous preparation. Returns `None` if it needs [`Vfs::write`].
    pub(crate) fn live_admit_write(&self, write: Write) -> Result<Option<AdmittedWrite<'_>>> {
        let file = self.writable(write)?;
        if (write.kill_privileges && has_privileges(&file.inode))
            || file.inode.backing_file().is_some()
            || (file.direct && (write.durable || has_capabilities(&file.inode)))
        {
            return Ok(None);
        }
        let admission = self.admit(&file.inode, write, false);
        Ok(admission.map(|admission| AdmittedWrite {
            file,
            write,
            admission,
        }))
    }

    /// Buffers an admitted write and calls `acknowledge` to acknowledge it. That may precede the copy: later reads
    /// still see the data, because they wait for the buffer's lock.
    pub fn buffer_write(
        self: &Arc<Self>,
        to: AdmittedWrite<'_>,
        data: &[u8],
        acknowledge: impl FnOnce() + Send + 'static,
    ) {
        let AdmittedWrite {
            file,
            write,
            admission,
        } = to;
        let memory = !self.budget.charge(data.len());
        let mut buffer = file.inode.data().buffer.lock();
        let offset = position(&file.inode, &mut buffer, write);
        let delay = ReplyDelay {
            memory,
            // Checked under the buffer's lock: a handle that is opened later reads the new data.
            pages: leaves_stale_pages(&file, write.unbuffered, buffer.is_cache_populated()),
        };
        let (wall_ns, now) = (self.clock.wall_ns(), self.now());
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
        match acknowledge {
            None => {}
            Some(acknowledge) if !delay.any() => acknowledge(),
            Some(acknowledge) => {
                let (vfs, length) = (self.clone(), data.len() as u64);
                self.runtime.spawn(carry(async move {
                    vfs.before_reply(&file, offset, length, delay).await;
                    acknowledge();
                }));
            }
        }
    }

    /// Buffers a write or writes it through. Waits while the dirty budget is exceeded.
    pub(crate) async fn live_write(
        self: &Arc<Self>,
        caller: &Caller,
        write: Write,
        data: Bytes,
    ) -> Result<()> {
        let file = self.writable(write)?;
        let inode = &file.inode;
        if write.kill_privileges {
            self.kill_privileges(caller, inode).await?;
        } else if file.direct {
            // For cached writes the kernel does this itself.
            self.kill_capabilities(caller, inode).await?;
        }
        self.learn_quota_mode(inode.parent()).await;
        let (offset, memory) = loop {
            if let Some(buffered) = self.try_buffer(inode, write, &data).await {
                if write.mode() == WriteMode::Append && !self.may_buffer(inode) {
                    // The last part of a split append to a shared file.
                    self.write_out(inode).await;
                    file.check_no_loss()?;
                }
                break buffered;
            }
            if let Some(offset) = Box::pin(self.write_through(&file, write, &data)).await? {
                break (offset, false);
            }
        };
        self.correct_offset(&file, write, offset);
        let populated = inode.data().buffer.lock().is_cache_populated();
        let pages = leaves_stale_pages(&file, write.unbuffered, populated);
        let delay = ReplyDelay { memory, pages };
        self.before_reply(&file, offset, write.length as u64, delay)
            .await;
        match write.durable && file.direct {
            true => self.live_fsync(write.handle).await,
            false => Ok(()),
        }
    }

    /// Buffers a write if that is allowed. Returns its offset, and whether the buffers are over their limit.
    async fn try_buffer(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        write: Write,
        data: &Bytes,
    ) -> Option<(u64, bool)> {
        let backing_file = inode.backing_file();
        // The lock gives the buffer and the backing file the same order of writes.
        let mirror = match &backing_file {
            Some(backing_file) => Some(backing_file.mirror.lock().await),
            None => None,
        };
        let (offset, memory) = {
            let _admission = self.admit(inode, write, true)?;
            let memory = !self.budget.charge(write.length);
            (
                self.put(inode, data, |buffer| position(inode, buffer, write)),
                memory,
            )
        };
        if let Some(mut mirror) = mirror
            && let Err(error) = mirror.write(offset, data.clone()).await
        {
            tracing::debug!(inode = inode.id, %error, "passthrough readers do not see a write yet");
        }
        Some((offset, memory))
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
            drop(self.spawn_invalidation(vec![vec![Stale::Inode(file.inode.id)]]));
        }
    }

    /// Applies backpressure and invalidates stale pages before a write is acknowledged.
    async fn before_reply(&self, file: &FileHandle, offset: u64, length: u64, delay: ReplyDelay) {
        if delay.memory {
            self.pressure.notify_one();
            self.budget.wait().await;
        }
        if delay.pages {
            self.drop_pages(&file.inode, offset..offset + length).await;
        }
    }

    fn writable(&self, write: Write) -> Result<Arc<FileHandle>> {
        let file = self.handles.file(write.handle)?;
        if !file.writable {
            return Err(Errno::EBADF.into());
        }
        self.locks.check(file.inode.id)?;
        if !write.append {
            file.check_no_loss()?;
        }
        let end = write.offset.checked_add(write.length as u64);
        if end.is_none_or(|end| i64::try_from(end).is_err()) {
            return Err(Errno::EFBIG.into());
        }
        Ok(file)
    }

    /// Buffers an mmap write to the backing file. Such writes cannot wait for a lease, so they are exempt from fencing.
    pub(crate) fn buffer_mmap_write(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        offset: u64,
        data: &[u8],
    ) {
        // A later write may commit these bytes too, and pay for them from the reservation.
        self.quotas.spend(
            inode.parent().bucket_id,
            crate::data::reservations::write_cost(inode, data.len()),
        );
        self.put(inode, data, |buffer| {
            if buffer.is_clean() {
                buffer.fencing_token = UNFENCED;
            }
            offset
        });
    }

    /// Buffers a copy of `data` at the offset that `position` chooses, and returns that offset.
    fn put(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        data: &[u8],
        position: impl FnOnce(&mut WriteBuffer) -> u64,
    ) -> u64 {
        let (wall_ns, now) = (self.clock.wall_ns(), self.now());
        let mut buffer = inode.data().buffer.lock();
        let offset = position(&mut buffer);
        let written = buffer.write((offset, data), wall_ns, now);
        drop(buffer);
        self.account_write(inode, written);
        offset
    }

    fn account_write(self: &Arc<Self>, inode: &Arc<Inode>, written: Written) {
        if written.first {
            self.dirty.insert(inode.id, inode.clone());
        }
        self.budget.release(written.replaced);
        if written.pump {
            let (vfs, inode) = (self.clone(), inode.clone());
            self.runtime
                .spawn(carry(async move { vfs.pump(&inode).await }));
        }
    }
}

/// The offset of a write that is about to be buffered. The first write into an empty buffer sets the fencing token.
fn position(inode: &Inode, buffer: &mut WriteBuffer, write: Write) -> u64 {
    let (size, stamp) = inode.with_row(|row| (row.size, row.content_stamp));
    if buffer.is_clean() || buffer.fencing_token == UNFENCED {
        buffer.fencing_token = stamp.unwrap_or_default().index;
    }
    match write.append {
        true => size.max(buffer.end()),
        false => write.offset,
    }
}

/// Whether the kernel may cache stale pages after a write. After an asynchronous O_DIRECT write it keeps the pages that
/// another handle, possibly closed by now, has read meanwhile.
fn leaves_stale_pages(file: &FileHandle, unbuffered: bool, populated: bool) -> bool {
    match file.direct {
        true => populated || file.inode.uses_page_cache(),
        false => unbuffered && file.inode.was_shared(),
    }
}

impl ReplyDelay {
    fn any(self) -> bool {
        self.memory || self.pages
    }
}
