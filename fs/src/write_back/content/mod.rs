//! Queued commits, truncations and preallocations.
//!
//! Closing a small file queues its bytes, ahead of any later rename or link: as inline extents, or with an [`Upload`].
//! They also stay in the write buffer, which serves reads until the OM has replied.

use std::sync::Arc;

use ozone_client::inline_extents;
use ozone_client::model::grants::ALL_BYTES;
use ozone_client::model::preallocation;
use ozone_common::clock::Clock;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::cache::write_buffer::dirty_map::Piece;
use crate::errno::Result;
use crate::session::lock_table::Locks;
use crate::session::sessions::Sessions;
use crate::settings::Settings;
use crate::wire::batch_part::Change;
use crate::wire::{self, CommitRequest, InodeKind};
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::WriteBackQueue;
use crate::write_back_queue::part::Part;
use crate::write_back_queue::upload::{Upload, Uploader};

/// Most bytes that a close queues: as the first content of a file, and as a later change.
const MAX_FIRST_BYTES: usize = CommitRequest::MAX_INLINE;
const MAX_LATER_BYTES: usize = 16 << 10;
/// More queued bytes than this go to datanodes.
const MAX_INLINE_BYTES: usize = 64 << 10;
/// Largest file whose truncation is queued. The OM frees larger ones in several commands, ahead of the batch.
const MAX_TRUNCATED_BYTES: u64 = 1 << 20;

/// Queues changes of file content.
pub(crate) struct ContentWriteBack {
    /// After a failed upload, closes wait for the datanodes and report their errors.
    uploader: Uploader,
    sync: bool,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    locks: Arc<Locks>,
    sessions: Arc<Sessions>,
    delegations: Arc<WriteDelegations>,
    clock: Arc<dyn Clock>,
}

impl ContentWriteBack {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        locks: &Arc<Locks>,
        sessions: &Arc<Sessions>,
        delegations: &Arc<WriteDelegations>,
        clock: &Arc<dyn Clock>,
        runtime: &Handle,
    ) -> Arc<Self> {
        Arc::new(Self {
            uploader: Uploader::new(runtime),
            sync: settings.sync,
            leases: leases.clone(),
            inodes: inodes.clone(),
            dirty: dirty.clone(),
            queue: queue.clone(),
            locks: locks.clone(),
            sessions: sessions.clone(),
            delegations: delegations.clone(),
            clock: clock.clone(),
        })
    }

    /// Queues a commit and sends the queue. Returns `None` if the commit needs its own request. With `is_last`, it
    /// completes the data in flight.
    pub(crate) fn queue_commit(
        &self,
        inode: &Inode,
        commit: &CommitRequest,
        is_last: bool,
    ) -> Option<oneshot::Receiver<Result<wire::Inode>>> {
        let inode = self
            .inodes
            .peek(inode.id)
            .filter(|it| !self.may_lack_key(it))?;
        self.queue.defer_content(&self.inodes, &inode, |queue| {
            if inode.is_unlinked() {
                return None;
            }
            let (sender, reply) = oneshot::channel();
            let mut part = self.commit_part(&inode, commit);
            let (data, ticket) = (inode.data(), part.queued_at.epoch);
            part.reply = Some(sender);
            part.completes_flush = is_last && data.buffer.lock().queue_in_flight(ticket);
            let completes_flush = part.completes_flush;
            queue.push(part);
            if completes_flush {
                data.buffer.lock().unmark_if_queued();
                data.commit_queued.notify_waiters();
            }
            queue.send();
            Some(reply)
        })
    }

    /// Queues the content of a small write buffer. Returns false if the caller must commit it.
    pub(crate) fn queue_buffer(&self, inode: &Arc<Inode>) -> bool {
        let data = inode.data();
        if self.sync || self.may_lack_key(inode) || self.locks.check(inode.id).is_err() {
            return false;
        }
        let queued = self.queue.defer_inode(&self.inodes, inode, |queue| {
            if inode.is_unlinked() {
                return None;
            }
            let is_empty =
                inode.with_row(|row| row.allocated == 0 && row.size <= MAX_TRUNCATED_BYTES);
            let queued_at = self.leases.change_epoch();
            let mut buffer = data.buffer.lock();
            let may_upload = !buffer.was_queued() && !self.uploader.has_failed();
            let limit = match (is_empty, may_upload) {
                (true, true) => MAX_FIRST_BYTES,
                (true, false) => MAX_INLINE_BYTES,
                (false, _) => MAX_LATER_BYTES,
            };
            let Some(times) = buffer.times().filter(|_| !buffer.is_queued()) else {
                return Some(());
            };
            let pieces = buffer.queue_commit(limit, queued_at.epoch)?;
            let bytes: usize = pieces.iter().map(|(_, data)| data.len()).sum();
            let (uploader, dir) = (&self.uploader, inode.parent());
            let uploads = bytes > MAX_INLINE_BYTES
                || (is_empty && may_upload && uploader.prefers_block(dir, bytes, queue.bytes()));
            let (extents, upload) = match uploads {
                true => (Vec::new(), Some(self.start_upload(inode, pieces))),
                false => (inline_extents(pieces), None),
            };
            let commit = CommitRequest {
                extents,
                mtime_ns: times.mtime_ns,
                fencing_token: Some(ozone_client::wire::BUFFERED),
                ..Default::default()
            };
            drop(buffer);
            let part = self.commit_part(inode, &commit);
            queue.push(Part {
                queued_at,
                bytes: part.bytes + upload.as_ref().map_or(0, |_| bytes),
                upload,
                ..part
            });
            data.buffer.lock().unmark_if_queued();
            Some(())
        });
        queued.is_some()
    }

    /// Queues a commit that only preallocates a range, and may extend the file. Returns false if it must be synchronous.
    pub(crate) fn queue_preallocation(&self, inode: &Arc<Inode>, commit: &CommitRequest) -> bool {
        if self.sync || inode.is_in_object_store() || self.locks.check(inode.id).is_err() {
            return false;
        }
        let queued = self.queue.defer_inode(&self.inodes, inode, |queue| {
            // The reply to an earlier commit would bring a size that the cached row no longer accepts.
            let is_clean = inode.data().buffer.lock().is_clean();
            if !is_clean || !inode.is_leased() || inode.is_unlinked() || !self.may_resize(inode) {
                return None;
            }
            let time_ns = self.clock.wall_ns();
            inode.apply_queued_truncation(|row| {
                preallocation::apply(commit, row);
                row.size = row.size.max(commit.size);
                (row.mtime_ns, row.ctime_ns) = (time_ns, time_ns);
            });
            let change = Change::Commit(CommitRequest {
                r#ref: Some(inode.reference()),
                fencing_token: Some(ozone_client::wire::BUFFERED),
                ..commit.clone()
            });
            let inode = inode.clone();
            queue.push(Part::new(None, inode, change, time_ns, &self.leases));
            Some(())
        });
        queued.is_some()
    }

    fn may_resize(&self, inode: &Inode) -> bool {
        inode.is_create_unanswered() || self.delegations.may_buffer(inode, &ALL_BYTES)
    }

    /// Queues the publication of a file that `is_whole`. Returns false if that needs its own request.
    pub(crate) fn queue_publication(
        &self,
        inode: &Arc<Inode>,
        request: &wire::PublishRequest,
        is_whole: impl Fn() -> bool,
    ) -> bool {
        let queued = self.queue.defer_inode(&self.inodes, inode, |queue| {
            (!self.sync && is_whole()).then(|| {
                let change = Change::Publish(wire::PublishRequest {
                    r#ref: Some(inode.reference()),
                    ..request.clone()
                });
                let mut part = Part::new(
                    None,
                    inode.clone(),
                    change,
                    self.clock.wall_ns(),
                    &self.leases,
                );
                // It must not follow a commit that was refused.
                part.change.precondition = Some(wire::Precondition::default());
                inode.apply_queued_change(|_| ());
                queue.push(part);
            })
        });
        queued.is_some()
    }

    /// Whether the OM may lack the file's key by the time of a batch. Queued data would then be lost, or hold up all
    /// other buckets, so such a file commits by itself and reports the error.
    fn may_lack_key(&self, inode: &Inode) -> bool {
        let (namespace, dir) = (self.sessions.client().namespace(), inode.parent());
        inode.encrypts(namespace)
            && !(namespace.encrypts(dir)
                && (self.queue.is_delegated(dir.parent_id)
                    || self.queue.is_returning(dir.parent_id))
                && namespace.cluster_owns_master_keys())
    }

    fn start_upload(&self, inode: &Inode, pieces: Vec<Piece>) -> Upload {
        let session = self.sessions.current();
        let (dir, redundancy) = (inode.parent(), inode.erasure_coding());
        let encrypts = inode.encrypts(self.sessions.client().namespace());
        let writer = || {
            self.sessions
                .data_of(inode)
                .writer_with(dir, &session, redundancy, encrypts)
        };
        self.uploader
            .start(dir, session.id(), redundancy, encrypts, pieces, writer)
    }

    /// Applies the times of a commit to the cached row, and returns the part to queue.
    fn commit_part(&self, inode: &Arc<Inode>, commit: &CommitRequest) -> Part {
        let (commit, time_ns) = finalize_commit(commit, inode, self.clock.wall_ns());
        let mtime_ns = Some(commit.mtime_ns).filter(|ns| *ns != 0);
        inode.apply_queued_change(|row| {
            (row.mtime_ns, row.ctime_ns) = (mtime_ns.unwrap_or(time_ns), time_ns);
        });
        let change = Change::Commit(commit);
        Part::new(None, inode.clone(), change, time_ns, &self.leases)
    }

    /// Frees the buffered bytes of a part of [`Self::queue_buffer`], unless the file was written again.
    pub(super) fn release_queued_buffer(&self, part: &Part) {
        let buffer = &part.inode.data().buffer;
        let freed = buffer.lock().finish_queued_commit(part.queued_at.epoch);
        self.release_buffer(&part.inode, freed);
    }

    fn release_buffer(&self, inode: &Inode, freed: usize) {
        self.dirty.budget().release(freed);
        self.dirty.untrack_if_clean(inode);
    }

    /// Discards the buffered data that a queued truncation to `size` removes. Returns false, without an effect, if the
    /// truncation must be synchronous.
    pub(super) fn prepare_truncation(&self, inode: &Inode, size: u64) -> bool {
        let is_cheap = |row: &wire::InodeRow| {
            row.kind() == InodeKind::File && (row.size <= MAX_TRUNCATED_BYTES || size >= row.size)
        };
        if !inode.with_row(is_cheap) || !self.may_resize(inode) {
            return false;
        }
        let freed = inode.data().buffer.lock().truncate(size);
        freed
            .inspect(|freed| self.release_buffer(inode, *freed))
            .is_some()
    }

    /// Records that datanodes store data again.
    pub(crate) fn resume_uploads(&self) {
        self.uploader.resume();
    }
}

/// Returns the commit with its current location and mtime, and the time of the change. They are read when the commit is
/// queued, so that it does not undo an earlier queued utimens.
fn finalize_commit(commit: &CommitRequest, inode: &Inode, now: u64) -> (CommitRequest, u64) {
    let buffer = inode
        .data_if_any()
        .and_then(|data| data.buffer.lock().times());
    let times = buffer.filter(|_| commit.mtime_ns != 0);
    let commit = CommitRequest {
        r#ref: Some(inode.reference()),
        expected_data_version: None,
        mtime_ns: times.map_or(commit.mtime_ns, |times| times.mtime_ns),
        ..commit.clone()
    };
    let time_ns = times.map_or(now, |_| inode.attr().ctime_ns.cast_unsigned());
    (commit, time_ns)
}

#[cfg(test)]
mod tests;
