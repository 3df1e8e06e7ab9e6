//! Write-through for files that other clients also use, and near a quota: each write is committed before it returns, and the OM chooses
//! the offset of an append (docs/adr/0007).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::{ClientError, FileWriter};
use ozone_common::metric;

use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::cache::leases::RequestEpoch;
use crate::cache::write_buffer::Commit;
use crate::coherence::renewal::ChangeGuard;
use crate::data::flush::BACKOFF;
use crate::data::reservations::write_cost;
use crate::data::write::Write;
use crate::errno::{FsError, Result};
use crate::vfs::Vfs;
use crate::wire::{CommitRequest, Extent, WriteMode};

impl Vfs {
    /// Commits one write and returns its offset; `None` if an earlier write has obtained a delegation meanwhile.
    pub(crate) async fn write_through(
        &self,
        file: &FileHandle,
        write: Write,
        bytes: &Bytes,
    ) -> Result<Option<u64>> {
        let (inode, data) = (&file.inode, file.inode.data());
        // The kernel may keep a page locked until the reply to this write.
        let _changing = (!file.direct).then(|| ChangeGuard::new(inode));
        let start = (self.now(), data.page_reads.load(Ordering::Relaxed));
        let mut writer = data.writer.lock().await;
        let (bucket, cost) = (inode.parent().bucket_id, write_cost(inode, write.length));
        if self.may_buffer(inode) && self.quotas.can_spend(bucket, cost) {
            return Ok(None);
        }
        self.revoke_delegation(inode);
        self.drain_admitted();
        self.write_out_locked(inode, data, &mut writer, Commit::All)
            .await;
        if !write.append {
            file.check_no_loss()?;
        }
        let offset = self.persist_write(inode, &mut writer, write, bytes).await?;
        drop(writer);
        metrics::counter!(metric::FS_WRITE_THROUGH).increment(1);
        self.sync_backing_file(inode).await;
        if !file.direct {
            let end = offset + write.length as u64;
            self.drop_reread_pages(inode, offset..end, start).await;
            self.before_partial_page(inode, end).await;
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
        let mut expired = pin!(self.timeouts.expired());
        let mut pause = BACKOFF.0;
        loop {
            // Only a writer that has succeeded is used again.
            let mut writer = slot.take();
            let attempt = async {
                let offset = if write.append { 0 } else { write.offset };
                let extents = self
                    .send(inode, &mut writer, vec![(offset, bytes.clone())])
                    .await?;
                match self.commit_write(inode, write, extents).await {
                    Err(error @ FsError::Client(ClientError::SessionExpired)) => Err(error),
                    outcome => Ok(outcome),
                }
            };
            let outcome = tokio::select! {
                biased;
                outcome = attempt => outcome,
                () = &mut expired => return Err(Errno::ETIMEDOUT.into()),
            };
            match outcome {
                Ok(committed) => return committed.inspect(|_| *slot = writer),
                Err(error) if error.is_transient() => self.back_off(&mut pause).await,
                Err(error) => return Err(error),
            }
        }
    }

    async fn commit_write(&self, inode: &Inode, write: Write, extents: Vec<Extent>) -> Result<u64> {
        let change = CommitRequest {
            extents,
            mode: write.mode().into(),
            session: self.session().await?.id(),
            ..Default::default()
        };
        self.locks.check(inode.id)?;
        let issued = inode.request_epoch();
        let found = self.send_commit(inode, &change).await?;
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
        self.revoke_delegation(inode);
        let mut delegation = inode.data().delegation.lock();
        if delegated {
            delegation.grant(RequestEpoch {
                epoch: u64::MAX,
                ..issued
            });
        }
        if write.mode() == WriteMode::AppendPart {
            delegation.continue_append(self.now());
        }
        Ok(match write.append {
            true => size.saturating_sub(write.length as u64),
            false => write.offset,
        })
    }
}
