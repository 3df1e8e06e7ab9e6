//! Write-through for files that other clients also use, and near a quota: each write is committed before it returns,
//! and the OM chooses the offset of an append (docs/adr/0007).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::data::ProgressWatch;
use ozone_client::{ClientError, FileWriter};
use ozone_common::backoff::Backoff;
use ozone_common::clock::Clock;
use ozone_common::metric;

use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::cache::inode::change_guard::ChangeGuard;
use crate::cache::leases::RequestEpoch;
use crate::cache::write_buffer::Commit;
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
use crate::write_back::quotas::{Quotas, write_cost};
use crate::write_back::write_delegation::WriteDelegations;

/// Commits single writes.
pub(crate) struct WriteThrough {
    locks: Arc<Locks>,
    sessions: Arc<Sessions>,
    timeouts: Arc<Timeouts>,
    quotas: Arc<Quotas>,
    invalidator: Arc<Invalidator>,
    delegations: Arc<WriteDelegations>,
    committer: Arc<Committer>,
    flusher: Arc<Flusher>,
    clock: Arc<dyn Clock>,
}

impl WriteThrough {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        locks: &Arc<Locks>,
        sessions: &Arc<Sessions>,
        timeouts: &Arc<Timeouts>,
        quotas: &Arc<Quotas>,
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
            quotas: quotas.clone(),
            invalidator: invalidator.clone(),
            delegations: delegations.clone(),
            committer: committer.clone(),
            flusher: flusher.clone(),
            clock: clock.clone(),
        })
    }

    /// Commits one write and returns its offset; `None` if an earlier write has obtained a delegation meanwhile.
    pub(super) async fn write(
        &self,
        caller: &Caller,
        file: &FileHandle,
        write: Write,
        bytes: &Bytes,
    ) -> Result<Option<u64>> {
        let (inode, data) = (&file.inode, file.inode.data());
        // The kernel may keep a page locked until the reply to this write.
        let _changing = (!file.direct).then(|| ChangeGuard::new(inode));
        let start = (
            self.clock.monotonic(),
            data.page_reads.load(Ordering::Relaxed),
        );
        let _resize = if write.append || write.offset + write.length as u64 > inode.attr().size {
            Some(self.invalidator.begin_resize(caller, inode).await)
        } else {
            None
        };
        let mut writer = data.writer.lock().await;
        let (account, cost) = (inode.quota_account(), write_cost(inode, write.length));
        if self.delegations.may_buffer(inode) && self.quotas.can_spend(account, cost) {
            return Ok(None);
        }
        self.delegations.revoke(inode);
        self.delegations.drain_admitted();
        self.flusher
            .write_out_locked(inode, data, &mut writer, Commit::All)
            .await;
        if !write.append {
            file.check_no_loss()?;
        }
        let offset = self.persist_write(inode, &mut writer, write, bytes).await?;
        self.flusher.release_blocks(inode, &mut writer);
        drop(writer);
        metrics::counter!(metric::FS_WRITE_THROUGH).increment(1);
        if !file.direct {
            let end = offset + write.length as u64;
            self.invalidator
                .drop_reread_pages(inode, offset..end, start)
                .await;
            self.invalidator.before_partial_page(inode, end).await;
        }
        Ok(Some(offset))
    }

    /// Repeats the write while the cluster is unavailable, but never a commit that may have taken effect.
    async fn persist_write(
        &self,
        inode: &Arc<Inode>,
        slot: &mut Option<FileWriter>,
        write: Write,
        bytes: &Bytes,
    ) -> Result<u64> {
        let progress = ProgressWatch::default();
        let mut stalled = pin!(self.timeouts.stalled(&progress));
        // Starts at the first failure, as in a flush.
        let mut expired = pin!(self.timeouts.expired());
        let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
        loop {
            // Only a writer that has succeeded is used again.
            let mut writer = slot.take();
            let attempt = async {
                let offset = if write.append { 0 } else { write.offset };
                let extents = self
                    .flusher
                    .send(inode, &mut writer, vec![(offset, bytes.clone())])
                    .await?;
                match self.commit_write(inode, write, extents).await {
                    Err(error @ FsError::Client(ClientError::SessionExpired)) => Err(error),
                    outcome => Ok(outcome),
                }
            };
            let outcome = tokio::select! {
                biased;
                outcome = progress.observe(attempt) => outcome,
                () = &mut stalled => return Err(Errno::ETIMEDOUT.into()),
            };
            match outcome {
                Ok(committed) => return committed.inspect(|_| *slot = writer),
                Err(error) if error.is_transient() => tokio::select! {
                    () = self.flusher.back_off(&mut backoff) => {}
                    () = &mut expired => return Err(Errno::ETIMEDOUT.into()),
                },
                Err(error) => return Err(error),
            }
        }
    }

    async fn commit_write(&self, inode: &Inode, write: Write, extents: Vec<Extent>) -> Result<u64> {
        let change = CommitRequest {
            extents,
            mode: write.mode().into(),
            session: self.sessions.ensure_open().await?.id(),
            ..Default::default()
        };
        self.locks.check(inode.id)?;
        let issued = inode.request_epoch();
        let found = self.committer.send_commit(inode, &change).await?;
        let (delegated, size) = (
            found.delegated,
            found.row.as_ref().map_or(0, |row| row.size),
        );
        let known = inode.with_row(|row| row.size);
        if !write.append && size != known.max(write.offset + write.length as u64) {
            inode.note_resized(known);
        }
        inode.update_from_change(found, issued);
        inode.note_shared_write();
        // The commit has ended every other grant at the OM. Recalls of this one wait for the writer's lock.
        self.delegations.revoke(inode);
        let mut delegation = inode.data().delegation.lock();
        if delegated {
            delegation.grant(RequestEpoch {
                epoch: u64::MAX,
                ..issued
            });
        }
        if write.mode() == WriteMode::AppendPart {
            delegation.continue_append(self.clock.monotonic());
        }
        Ok(match write.append {
            true => size.saturating_sub(write.length as u64),
            false => write.offset,
        })
    }
}
