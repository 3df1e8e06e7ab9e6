//! Write-through, for a write that gets no delegation or is near a quota: it is committed before it returns, and the OM
//! chooses the offset of an append (docs/design/caching.md).

use std::pin::pin;
use std::sync::Arc;

use nix::errno::Errno;
use ozone_client::{ClientError, FileWriter};
use ozone_common::backoff::Backoff;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use ozone_telemetry::metric;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::handles::FileHandle;
use crate::cache::write_buffer::Commit;
use crate::cache::write_buffer::dirty_map::Piece;
use crate::cache::write_buffer::request::Write;
use crate::data::commit::Committer;
use crate::data::flush::{BACKOFF, Flusher};
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::kernel::invalidator::Invalidator;
use crate::session::lock_table::Locks;
use crate::session::sessions::Sessions;
use crate::session::timeouts::Timeouts;
use crate::wire::{CommitRequest, Extent, WriteMode};
use crate::write_back::write_delegation::WriteDelegations;

/// Commits single writes.
pub(crate) struct WriteThrough {
    locks: Arc<Locks>,
    sessions: Arc<Sessions>,
    timeouts: Arc<Timeouts>,
    dirty: Arc<DirtyFiles>,
    invalidator: Arc<Invalidator>,
    delegations: Arc<WriteDelegations>,
    committer: Arc<Committer>,
    flusher: Arc<Flusher>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl WriteThrough {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        locks: &Arc<Locks>,
        sessions: &Arc<Sessions>,
        timeouts: &Arc<Timeouts>,
        dirty: &Arc<DirtyFiles>,
        invalidator: &Arc<Invalidator>,
        delegations: &Arc<WriteDelegations>,
        committer: &Arc<Committer>,
        flusher: &Arc<Flusher>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            locks: locks.clone(),
            sessions: sessions.clone(),
            timeouts: timeouts.clone(),
            dirty: dirty.clone(),
            invalidator: invalidator.clone(),
            delegations: delegations.clone(),
            committer: committer.clone(),
            flusher: flusher.clone(),
            clock: clock.clone(),
        })
    }

    /// Commits one write and returns its offset. The caller holds `FileData::unadmitted`. The `pieces` of an append begin at 0.
    ///
    /// With a `foreign_index`, fails with EAGAIN if another client may have changed the file since.
    pub(super) async fn write(
        &self,
        caller: &Caller,
        file: &FileHandle,
        write: Write,
        pieces: &[Piece],
        foreign_index: Option<u64>,
    ) -> Result<u64> {
        let (inode, data) = (&file.inode, file.inode.data());
        let _resize = if write.append || write.offset + write.length as u64 > inode.attr().size {
            Some(self.invalidator.begin_resize(caller, inode).await)
        } else {
            None
        };
        let mut writer = data.writer.lock().await;
        // The commit may wait for another mount, whose own write may wait for a recall here. That finds an empty buffer.
        self.delegations.revoke(inode);
        self.dirty.drain_admitted();
        self.flusher
            .write_out_locked(inode, data, &mut writer, Commit::All)
            .await;
        file.check_write(write)?;
        let version = foreign_index.map(|_| inode.with_row(|row| row.data_version));
        if foreign_index.is_some_and(|it| it != inode.foreign_index()) {
            return Err(Errno::EAGAIN.into());
        }
        let offset = self
            .persist_write(file, &mut writer, write, pieces, version)
            .await?;
        self.flusher.release_blocks(inode, &mut writer);
        drop(writer);
        metrics::counter!(metric::FS_WRITE_THROUGH).increment(1);
        Ok(offset)
    }

    /// Repeats the write while the cluster is unavailable, but never a commit that may have taken effect.
    async fn persist_write(
        &self,
        file: &FileHandle,
        slot: &mut Option<FileWriter>,
        write: Write,
        pieces: &[Piece],
        version: Option<u64>,
    ) -> Result<u64> {
        let attempts = async {
            // Starts at the first failure, as in a flush.
            let mut expired = pin!(self.timeouts.expired());
            let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
            loop {
                // Only a writer that has succeeded is used again.
                let mut writer = slot.take();
                let attempt = async {
                    let extents = self
                        .flusher
                        .send(&file.inode, &mut writer, pieces.to_vec())
                        .await?;
                    match self.commit_write(file, write, extents, version).await {
                        Err(error @ FsError::Client(ClientError::SessionExpired)) => Err(error),
                        outcome => Ok(outcome),
                    }
                };
                let outcome: Result<Result<u64>> = attempt.await;
                match outcome {
                    Ok(Err(error)) if !error.is(Errno::EAGAIN) => return Err(error),
                    Ok(committed) => {
                        *slot = writer;
                        return committed;
                    }
                    Err(error) if error.is_transient() => tokio::select! {
                        () = self.flusher.back_off(&mut backoff) => {}
                        () = &mut expired => return Err(Errno::ETIMEDOUT.into()),
                    },
                    Err(error) => return Err(error),
                }
            }
        };
        self.timeouts.run_bounded(Box::pin(attempts)).await
    }

    async fn commit_write(
        &self,
        file: &FileHandle,
        write: Write,
        extents: Vec<Extent>,
        expected_data_version: Option<u64>,
    ) -> Result<u64> {
        let inode = &file.inode;
        let change = CommitRequest {
            extents,
            expected_data_version,
            mode: write.mode().into(),
            session: self.sessions.ensure_open().await?.id(),
            ..Default::default()
        };
        self.locks.check(inode.id)?;
        file.check_write(write)?;
        let issued = inode.request_epoch();
        let found = self.committer.send_commit(inode, &change).await?;
        let size = found.row.as_ref().map_or(0, |row| row.size);
        let known = inode.with_row(|row| row.size);
        if !write.append && size != known.max(write.offset + write.length as u64) {
            inode.note_resized(known);
        }
        inode.update_from_change(found, issued);
        inode.note_shared_write();
        let (mut delegation, now) = (inode.data().delegation.lock(), self.clock.monotonic());
        match write.mode() {
            // Otherwise a recall has taken the delegation.
            WriteMode::AppendPart if delegation.is_appending(now) => {
                delegation.continue_append(now, || inode.record_append())
            }
            WriteMode::Append => delegation.end_append(),
            _ => {}
        }
        Ok(match write.append {
            true => size.saturating_sub(write.length as u64),
            false => write.offset,
        })
    }
}
