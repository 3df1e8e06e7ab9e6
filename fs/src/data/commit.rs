//! Commits durable data at the OM: through the write-back queue, or by a request of its own.

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::cache::inode::file_data::FileData;
use crate::errno::Result;
use crate::ledger::change::{Change, Step};
use crate::session::lock_table::Locks;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::wire;
use crate::write_back::content::ContentWriteBack;
use crate::write_back_queue::WriteBackQueue;

/// Maximum number of extents in one commit.
pub(super) const MAX_COMMIT_EXTENTS: usize = 4096;
/// How often a lack of space is checked, and at which interval: deleted files take seconds to become free space.
const SPACE_CHECKS: u32 = 8;
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Commits extents, and keeps the version of the cached pages.
pub(crate) struct Committer {
    queue: Arc<WriteBackQueue>,
    locks: Arc<Locks>,
    sessions: Arc<Sessions>,
    requests: Arc<Requests>,
    content: Arc<ContentWriteBack>,
}

#[boxed_async]
impl Committer {
    pub(crate) fn new(
        queue: &Arc<WriteBackQueue>,
        locks: &Arc<Locks>,
        sessions: &Arc<Sessions>,
        requests: &Arc<Requests>,
        content: &Arc<ContentWriteBack>,
    ) -> Arc<Self> {
        Arc::new(Self {
            queue: queue.clone(),
            locks: locks.clone(),
            sessions: sessions.clone(),
            requests: requests.clone(),
            content: content.clone(),
        })
    }

    /// Commits durable extents. A long list, as random writes produce, is split to bound the size of each OM command.
    /// With `are_all`, they cover all data in flight.
    pub(super) async fn commit_extents(
        &self,
        inode: &Inode,
        data: &FileData,
        extents: Vec<wire::Extent>,
        are_all: bool,
    ) -> Result<()> {
        let times = data.buffer.lock().times();
        let mtime_ns = times.map_or(0, |times| times.mtime_ns);
        let is_last = are_all && extents.len() <= MAX_COMMIT_EXTENTS;
        for part in extents.chunks(MAX_COMMIT_EXTENTS) {
            let change = wire::CommitRequest {
                extents: part.to_vec(),
                mtime_ns,
                fencing_token: Some(ozone_client::wire::BUFFERED),
                ..Default::default()
            };
            self.commit(inode, change, is_last).await?;
        }
        Ok(())
    }

    /// Commits `change`, after filling in location and session. `is_last` is that of `ContentWriteBack::queue_commit`.
    /// Fails with EIO if `change` names a session that has ended.
    pub(crate) async fn commit(
        &self,
        inode: &Inode,
        mut change: wire::CommitRequest,
        is_last: bool,
    ) -> Result<()> {
        let session = self.sessions.ensure_open().await?.id();
        if ![0, session].contains(&change.session) {
            return Err(Errno::EIO.into());
        }
        change.session = session;
        self.locks.check(inode.id)?;
        if change.fencing_token.is_some() && inode.data().buffer.lock().is_lost() {
            return Err(Errno::EIO.into());
        }
        // Unless another client writes in between, the cached pages will match the new version.
        let (cached, issued) = (inode.cached(), inode.request_epoch());
        if inode.data().retry.lock().is_some() {
            (change.r#ref, change.writer) = (Some(inode.reference()), inode.writer_name());
            inode.update_from_change(self.sessions.namespace().commit(change).await?, issued);
            inode.set_cached(None);
            return Ok(());
        }
        // Only a call of its own tells the next server whether the kernel's request has had its effect.
        let may_queue =
            change.fencing_token.is_some() || Change::decided_by(Step::Commit).is_none();
        if may_queue && let Some(reply) = self.content.queue_commit(inode, &change, is_last) {
            let found = self
                .queue
                .sender
                .follow(reply)
                .await
                .map_err(|_| Errno::EIO)??;
            let version = found.row.as_ref().map(|row| row.data_version);
            // A delayed batch may have been applied after another client's change.
            inode.advance_cached(issued, cached.and(version));
            return Ok(());
        }
        change.expected_data_version = cached;
        let mut reply = self.send_commit(inode, &change).await;
        let foreign =
            cached.is_some() && reply.as_ref().is_err_and(|error| error.is(Errno::EAGAIN));
        if foreign {
            change.expected_data_version = None;
            reply = self.send_commit(inode, &change).await;
        }
        let (found, known) = (reply?, inode.attr().size);
        if found
            .row
            .as_ref()
            .is_some_and(|row| row.size > known.max(change.size))
        {
            // Another mount writes further on.
            inode.note_resized(known);
        }
        let version = found.row.as_ref().map(|row| row.data_version);
        inode.update_from_change(found, issued);
        inode.set_cached(if cached.is_some() && !foreign {
            version
        } else {
            None
        });
        Ok(())
    }

    /// Like [`Self::commit`], for a change through `file` that preallocates or punches a range.
    pub(crate) async fn commit_allocation(
        &self,
        file: &FileHandle,
        mut change: wire::CommitRequest,
    ) -> Result<()> {
        if change.holes.is_empty() {
            self.queue.wait_for_room().await;
            file.check_not_evicted()?;
            if self.content.queue_preallocation(&file.inode, &change) {
                return Ok(());
            }
        }
        change.session = self.requests.session_for(file).await?;
        self.commit(&file.inode, change, false).await
    }

    /// Commits the first page of a copy into `file`, and returns its length in bytes.
    pub(crate) async fn copy_page(
        &self,
        file: &FileHandle,
        copy: &wire::CopyRangeRequest,
    ) -> Result<u64> {
        let (inode, session) = (&file.inode, self.requests.session_for(file).await?);
        self.locks.check(inode.id)?;
        let issued = inode.request_epoch();
        let call = |location| {
            self.sessions
                .namespace()
                .copy_range(wire::CopyRangeRequest {
                    target: Some(location),
                    session,
                    writer: inode.writer_name(),
                    ..copy.clone()
                })
        };
        let reply = self.requests.call_with_location(inode, call).await?;
        if let Some(found) = reply.inode {
            inode.update_from_change(found, issued);
            // Another client may have written too.
            inode.set_cached(None);
        }
        Ok(reply.copied)
    }

    /// Fails with EDQUOT or ENOSPC unless the file can grow by `bytes`. Garbage counts as free space.
    pub(crate) async fn check_space(&self, inode: &Inode, bytes: u64) -> Result<()> {
        let (namespace, dir) = (self.sessions.namespace(), inode.parent());
        if shortage(&namespace.stat_fs(dir).await?, bytes).is_none() {
            return Ok(());
        }
        // Queued deletions may make room.
        self.queue.drain().await?;
        let mut stat = namespace.stat_fs(dir).await?;
        for _ in 0..SPACE_CHECKS {
            let may_fit = bytes <= stat.available.saturating_add(stat.used);
            if shortage(&stat, bytes) != Some(Errno::ENOSPC) || !may_fit {
                break;
            }
            tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
            stat = namespace.request_space(dir).await?;
        }
        shortage(&stat, bytes).map_or(Ok(()), |errno| Err(errno.into()))
    }

    pub(super) async fn send_commit(
        &self,
        inode: &Inode,
        change: &wire::CommitRequest,
    ) -> Result<wire::Inode> {
        let call = |location| {
            self.sessions.namespace().commit(wire::CommitRequest {
                r#ref: Some(location),
                writer: inode.writer_name(),
                ..change.clone()
            })
        };
        self.queue.drain().await?;
        let found = match change.fencing_token {
            // The OM has refused a late commit of the same data meanwhile.
            Some(_) if inode.data().buffer.lock().is_lost() => return Err(Errno::EIO.into()),
            // A recall waits for it, so it must wait for no rename. The OM finds a moved file by its id.
            Some(_) => call(inode.reference()).await?,
            None => self.requests.call_with_location(inode, call).await?,
        };
        inode.data().follow_change(Some(change), &found);
        Ok(found)
    }
}

/// Returns the error for `bytes` of new data, if they do not fit.
fn shortage(stat: &wire::StatFsResponse, bytes: u64) -> Option<Errno> {
    if stat.quota_available.is_some_and(|free| bytes > free) {
        return Some(Errno::EDQUOT);
    }
    let free = stat.disks.map_or(stat.available, |disks| {
        disks.available.saturating_add(disks.reclaimable)
    });
    // After a restart, SCM knows no capacity until the datanodes have registered.
    (bytes > free && stat.capacity > 0).then_some(Errno::ENOSPC)
}
