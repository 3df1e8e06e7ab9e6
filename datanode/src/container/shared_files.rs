//! Shares block files with clients on this host for passthrough reads, which bypass the datanode.
//!
//! Passthrough reads verify no checksums. A block is therefore shared only if it has no writer and was fully verified,
//! either by this process or by the client.
//!
//! Sharing is copy-on-write: before a write, a shared block moves to a verified, durable copy of its file. The block
//! also moves when the client detaches the file in order to modify it. The client owns the old file once all other
//! reads of it have finished.
//!
//! A shared descriptor carries an `flock`, which outlives a restart of the datanode and keeps trims off the file.

use std::collections::{HashMap, HashSet};
use std::fs::{File, TryLockError};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::coverage::Coverage;
use ozone_common::disk::{Disk, DiskFile, OpenMode};
use ozone_proto::hdds::datanode::Result as Code;
use parking_lot::{Condvar, Mutex};

use super::Container;
use super::read_ahead::ReadAhead;
use crate::error::{OpError, OpResult};

/// Minimum length of a shared block in bytes.
pub(super) const MIN_SHARED_LEN: u64 = 1 << 20;
/// Maximum number of blocks per container whose verified ranges are tracked.
const MAX_VERIFIED_BLOCKS: usize = 256;
/// How long a detach waits for running reads of the old file.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A client's request to share a block file.
#[derive(Debug, Clone, Copy)]
pub struct ShareRequest {
    /// Local id of the block.
    pub local: i64,
    /// Exact length that the block must have, in bytes.
    pub length: u64,
    /// Minimum commit sequence id of the block.
    pub bcsid: u64,
    /// Whether the client has verified the block, or was given its file before.
    pub verified: bool,
}

/// Why a block file cannot be shared.
#[derive(Debug)]
pub struct ShareError {
    pub error: OpError,
    /// Whether a retry can succeed once the whole block has been read.
    pub unverified: bool,
}

impl From<OpError> for ShareError {
    fn from(error: OpError) -> Self {
        Self {
            error,
            unverified: false,
        }
    }
}

/// The shared block files of a container.
#[derive(Debug, Default)]
pub(super) struct SharedFiles {
    shared: Mutex<HashMap<i64, Share>>,
    verified: Mutex<HashMap<i64, Coverage>>,
    reads: ReadTracker,
    last_read: Mutex<Option<LastRead>>,
    /// Blocks whose file a short-circuit writer holds, until that writer finishes.
    writers: Mutex<HashSet<i64>>,
}

/// The most recently read block file, which stays open to keep its read-ahead position.
#[derive(Debug)]
struct LastRead {
    local: i64,
    read_ahead: Arc<ReadAhead>,
    used: bool,
}

#[derive(Debug, Clone, Copy)]
struct Share {
    to: u64,
    state: ShareState,
    /// The client released the file during a move; the share ends with that move.
    released: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ShareState {
    /// The client holds the current block file.
    Current,
    /// The block is being copied to a new file.
    Moving,
    /// The block has a new file; the client holds the old file.
    Moved,
}

/// Tracks running reads of block files, so that a detach can drain them.
#[derive(Debug, Default)]
struct ReadTracker {
    current: Mutex<Arc<ReadEpoch>>,
    /// Earlier epochs that may still have running reads.
    previous: Mutex<Vec<Arc<ReadEpoch>>>,
}

/// The reads that started between two drains.
#[derive(Debug, Default)]
struct ReadEpoch {
    running: Mutex<usize>,
    drained: Condvar,
}

/// Counts as a running read until dropped.
#[derive(Debug)]
struct ReadGuard(Arc<ReadEpoch>);

/// A block file that is open for one read.
#[derive(Debug)]
pub(super) struct BlockReader {
    read_ahead: Arc<ReadAhead>,
    _guard: ReadGuard,
}

impl std::ops::Deref for BlockReader {
    type Target = ReadAhead;

    fn deref(&self) -> &Self::Target {
        &self.read_ahead
    }
}

impl ReadTracker {
    fn begin(&self) -> ReadGuard {
        let epoch = self.current.lock();
        *epoch.running.lock() += 1;
        ReadGuard(epoch.clone())
    }

    /// Waits for all reads that have already started. Returns false on timeout.
    fn drain(&self) -> bool {
        let ended = std::mem::take(&mut *self.current.lock());
        self.previous.lock().push(ended);
        let earlier = self.previous.lock().clone();
        let all = earlier.iter().all(|epoch| {
            let mut running = epoch.running.lock();
            let waited =
                epoch
                    .drained
                    .wait_while_for(&mut running, |running| *running > 0, DRAIN_TIMEOUT);
            !waited.timed_out()
        });
        self.previous
            .lock()
            .retain(|epoch| *epoch.running.lock() > 0);
        all
    }
}

impl Drop for ReadGuard {
    fn drop(&mut self) {
        let mut running = self.0.running.lock();
        debug_assert!(*running > 0, "read count underflow");
        *running -= 1;
        if *running == 0 {
            self.0.drained.notify_all();
        }
    }
}

impl SharedFiles {
    /// Whether a client holds the current block file, which must then stay unmodified.
    pub(super) fn is_shared(&self, local: i64) -> bool {
        let shared = self.shared.lock();
        shared
            .get(&local)
            .is_some_and(|share| share.state != ShareState::Moved)
    }

    /// Records that a short-circuit writer holds the block file.
    pub(super) fn add_writer(&self, local: i64) {
        self.writers.lock().insert(local);
    }

    pub(super) fn remove_writer(&self, local: i64) {
        self.writers.lock().remove(&local);
    }

    fn is_shared_with(&self, local: i64, to: u64) -> bool {
        self.shared
            .lock()
            .get(&local)
            .is_some_and(|share| share.to == to)
    }

    /// Returns false if the block is not shared, or is already moving or moved.
    pub(super) fn begin_move(&self, local: i64) -> bool {
        let mut shared = self.shared.lock();
        match shared.get_mut(&local) {
            Some(share) if share.state == ShareState::Current => {
                share.state = ShareState::Moving;
                true
            }
            _ => false,
        }
    }

    pub(super) fn end_move(&self, local: i64, state: ShareState) {
        let mut shared = self.shared.lock();
        debug_assert_eq!(
            shared.get(&local).map(|share| share.state),
            Some(ShareState::Moving),
            "a share must outlive its move"
        );
        match shared.get_mut(&local) {
            Some(share) if share.released => drop(shared.remove(&local)),
            Some(share) => share.state = state,
            None => {}
        }
    }

    /// Closes the most recently read file if it belongs to block `local`.
    pub(super) fn close_file(&self, local: i64) {
        self.last_read.lock().take_if(|last| last.local == local);
    }

    /// Closes the most recently read file if it has been idle since the last call.
    pub(super) fn close_idle_file(&self) {
        let mut last = self.last_read.lock();
        last.take_if(|last| !std::mem::take(&mut last.used));
    }

    /// Invalidates the verified ranges of a block.
    pub(super) fn invalidate_verified(&self, local: i64) {
        self.verified.lock().remove(&local);
    }
}

/// Locks an open file until its last descriptor in any process is closed. Returns false if another lock is in the way.
pub(super) fn try_flock(
    file: &dyn DiskFile,
    lock: fn(&File) -> Result<(), TryLockError>,
) -> io::Result<bool> {
    let Some(descriptor) = file.descriptor() else {
        return Ok(true);
    };
    match lock(&File::from(descriptor.try_clone_to_owned()?)) {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

impl Container {
    /// Opens a block file for reading. Returns `None` if the file does not exist.
    pub(super) fn open_for_read(&self, local: i64) -> OpResult<Option<BlockReader>> {
        // Register before opening, so that a concurrent detach waits for every read that can see the old file.
        let guard = self.shared_files.reads.begin();
        let mut last = self.shared_files.last_read.lock();
        if last.as_ref().is_none_or(|last| last.local != local) {
            let file = self.layout.open_block(local);
            let file = file.map_err(|error| self.io_failed("open block in", &error))?;
            *last = file.map(|file| LastRead {
                local,
                read_ahead: Arc::new(ReadAhead::new(file)),
                used: true,
            });
        }
        Ok(last.as_mut().map(|last| {
            last.used = true;
            BlockReader {
                read_ahead: last.read_ahead.clone(),
                _guard: guard,
            }
        }))
    }

    /// Records that `range` of a block passed checksum verification.
    pub(super) fn record_verified(&self, local: i64, range: Range<u64>) {
        let mut verified = self.shared_files.verified.lock();
        if verified.len() >= MAX_VERIFIED_BLOCKS && !verified.contains_key(&local) {
            verified.clear();
        }
        verified.entry(local).or_default().add(range);
    }

    /// Shares a block file with the client `to` until that client releases it.
    pub fn share(
        &self,
        share_request: &ShareRequest,
        to: u64,
    ) -> Result<Arc<dyn DiskFile>, ShareError> {
        let local = share_request.local;
        let row = self.readable_block(local, share_request.bcsid)?;
        if row.size != share_request.length || row.size < MIN_SHARED_LEN {
            return Err(self
                .cannot_share(local, &format!("it has {} bytes", row.size))
                .into());
        }
        if self.missing.lock().contains_key(&local) {
            return Err(self.cannot_share(local, "it is being repaired").into());
        }
        let verified = self.shared_files.verified.lock();
        if !share_request.verified && !verified.get(&local).is_some_and(|v| v.covers(row.size)) {
            return Err(ShareError {
                error: self.cannot_share(local, "it has not been fully verified yet"),
                unverified: true,
            });
        }
        drop(verified);
        let open = self.open.lock();
        if open.contains_key(&local) || self.shared_files.writers.lock().contains(&local) {
            return Err(self.cannot_share(local, "it is being written").into());
        }
        let mut shared = self.shared_files.shared.lock();
        // Not even with the same client, which may be asking for another file that refers to this block.
        if shared.contains_key(&local) {
            return Err(self.cannot_share(local, "it is already shared").into());
        }
        let opened = self.layout.open_block(local).and_then(|file| match file {
            Some(file) if file.len()? == row.size => Ok(Some(file)),
            _ => Ok(None),
        });
        let file = opened.map_err(|error| self.io_failed("open block in", &error))?;
        let file = file.ok_or_else(|| {
            self.cannot_share(local, "its file length differs from the committed length")
        })?;
        let is_locked = try_flock(&*file, File::try_lock_shared)
            .map_err(|error| self.io_failed("lock block in", &error))?;
        // Only under the lock is the row known to be current.
        if !is_locked || self.block(local)?.is_none_or(|row| row.trimmed > 0) {
            return Err(self.cannot_share(local, "it is trimmed").into());
        }
        let share = Share {
            to,
            state: ShareState::Current,
            released: false,
        };
        shared.insert(local, share);
        Ok(file)
    }

    /// Ends the share of a block with the client `from`.
    pub fn release_share(&self, local: i64, from: u64) {
        let mut shared = self.shared_files.shared.lock();
        let Some(share) = shared.get_mut(&local).filter(|share| share.to == from) else {
            return;
        };
        match share.state {
            // Keep the entry, so that concurrent writers still see the move.
            ShareState::Moving => share.released = true,
            ShareState::Current | ShareState::Moved => drop(shared.remove(&local)),
        }
    }

    /// Moves the block to a new file and leaves the shared file to the client. After an error, the share remains.
    pub fn detach(&self, local: i64, from: u64) -> OpResult<()> {
        if !self.shared_files.is_shared_with(local, from) {
            return Err(self.cannot_share(local, "this client does not hold its file"));
        }
        self.copy_on_write(local)?;
        if !self.shared_files.reads.drain() {
            return Err(self.cannot_share(local, "timed out waiting for other readers"));
        }
        self.release_share(local, from);
        Ok(())
    }

    /// Moves a shared block to a copy of its file. Does nothing if the block has already moved.
    pub(super) fn copy_on_write(&self, local: i64) -> OpResult<()> {
        let open = self.open.lock();
        if !self.shared_files.is_shared(local) {
            return Ok(());
        }
        if open.contains_key(&local) || !self.shared_files.begin_move(local) {
            return Err(self.cannot_share(local, "it is being moved to a new file"));
        }
        drop(open);
        let moved = self.move_to_copy(local);
        self.shared_files.end_move(
            local,
            match &moved {
                Ok(()) => ShareState::Moved,
                Err(_) => ShareState::Current,
            },
        );
        moved
    }

    fn move_to_copy(&self, local: i64) -> OpResult<()> {
        let Some(row) = self.block(local)? else {
            // The block and its file were deleted.
            return Ok(());
        };
        self.volume.check_free_space(row.size)?;
        let copy = self.volume.layout().block_copy(self.id, local);
        let moved = self
            .create_verified_copy(local, &copy)
            .and_then(|()| self.install_copy(local, &copy));
        if moved.is_err()
            && let Err(error) = self.volume.disk().remove_file(&copy)
        {
            tracing::debug!(%error, "cannot remove a temporary block copy: it remains until the next start");
        }
        moved
    }

    /// Creates a verified, durable copy of a block file.
    fn create_verified_copy(&self, local: i64, to: &Path) -> OpResult<()> {
        let disk: &dyn Disk = &**self.volume.disk();
        let failed = |error| self.io_failed("copy block in", &error);
        let parent = to.parent().map_or(Ok(()), |dir| disk.create_dir_all(dir));
        parent.map_err(failed)?;
        self.layout.copy_block(local, to).map_err(failed)?;
        let copy = disk.open(to, OpenMode::Write).map_err(failed)?;
        let missing = self.missing_from(local);
        for chunk in self.chunks(local)? {
            if missing.is_some_and(|from| chunk.end() > from) {
                break;
            }
            if let Err(reason) = self.verify_stored(&*copy, &chunk) {
                return Err(OpError::new(Code::ChecksumMismatch, reason));
            }
        }
        copy.sync_data().map_err(|error| self.sync_failed(&error))
    }

    /// Replaces the block file with `copy`, unless the block was deleted in the meantime.
    fn install_copy(&self, local: i64, copy: &Path) -> OpResult<()> {
        let _rows_guard = self.rows_lock.lock();
        self.check_not_deleted()?;
        if self.block(local)?.is_none() {
            let removed = self.volume.disk().remove_file(copy);
            return removed.map_err(|error| self.io_failed("remove a copy in", &error));
        }
        let installed = self.layout.replace_block(local, copy);
        self.shared_files.close_file(local);
        installed.map_err(|error| self.io_failed("replace block in", &error))?;
        self.shared_files.invalidate_verified(local);
        self.layout
            .sync_dir()
            .map_err(|error| self.sync_failed(&error))
    }

    pub(super) fn cannot_share(&self, local: i64, reason: &str) -> OpError {
        let text = format!("block {}/{local} cannot be shared: {reason}", self.id);
        OpError::new(Code::UnsupportedRequest, text)
    }
}
