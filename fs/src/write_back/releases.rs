//! Releases closed files at the OM and reports finished ones, delayed and in batches.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use tokio::sync::watch;

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::kernel::pending_replies::PendingReplies;
use crate::session::release_queue::{DueReleases, ReleaseQueue};
use crate::session::sessions::Sessions;
use crate::write_back::local_opens::LocalOpens;
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::WriteBackQueue;

/// How long releases are collected into a batch.
const RELEASE_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of writers that are closed concurrently.
const CLOSE_CONCURRENCY: usize = 16;

/// Empties the [`ReleaseQueue`].
pub(crate) struct Releaser {
    inodes: Arc<InodeTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    releases: Arc<ReleaseQueue>,
    delegations: Arc<WriteDelegations>,
    local_opens: Arc<LocalOpens>,
    replies: Arc<PendingReplies>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Releaser {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        releases: &Arc<ReleaseQueue>,
        delegations: &Arc<WriteDelegations>,
        local_opens: &Arc<LocalOpens>,
        replies: &Arc<PendingReplies>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            inodes: inodes.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            releases: releases.clone(),
            delegations: delegations.clone(),
            local_opens: local_opens.clone(),
            replies: replies.clone(),
            clock: clock.clone(),
        })
    }

    /// Reports local opens and releases closed files at the OM in batches, until `stop`.
    pub(crate) async fn run(
        self: Arc<Self>,
        mut queue: DueReleases,
        mut stop: watch::Receiver<bool>,
    ) {
        loop {
            let first = tokio::select! {
                first = queue.recv() => first,
                _ = stop.changed() => return,
            };
            let Some(first) = first else { return };
            let mut batch = vec![first];
            // The second pass that finds a local open reports it.
            for _ in 0..2 {
                self.clock.sleep(RELEASE_DELAY / 2).await;
                while let Ok(next) = queue.try_recv() {
                    batch.push(next);
                }
                if let Err(error) = self.local_opens.report_lasting().await {
                    tracing::warn!(%error, "cannot report open files to the OM");
                }
            }
            self.release_all(batch).await;
        }
    }

    async fn release_all(&self, mut batch: Vec<u64>) {
        batch.sort_unstable();
        batch.dedup();
        let batch = Vec::from_iter(batch.into_iter().filter_map(|id| self.inodes.peek(id)));
        let session = self.sessions.current();
        let is_due = |inode: &Inode| inode.needs_release() && !inode.is_create_unsent();
        // In a shared directory, the next create is likely to send the queue.
        if batch
            .iter()
            .any(|i| is_due(i) && !self.queue.end_row_delegation(i.id) && i.has_queued_changes())
        {
            // A queued change may open the file at the OM, which must precede the release.
            let _ = self.queue.drain().await;
        }
        let (mut ids, mut locked) = (Vec::new(), Vec::new());
        for inode in &batch {
            let opening = inode.opening.lock().await;
            if inode.is_closed_locally() {
                if session.track_close(inode.id) {
                    // An announcement has listed the local open.
                    inode.mark_open_at_om();
                }
                inode.untrack();
                self.inodes.drop_unused(inode.id);
            }
            let is_due = is_due(inode);
            if is_due {
                self.queue.begin_release(inode.id);
            }
            if !is_due {
                if !inode.is_open() {
                    free_reader(inode);
                }
            } else if inode.has_queued_changes()
                || inode.has_unqueued_data()
                || inode.may_still_be_opened()
            {
                self.releases.push(inode.id);
            } else {
                session.track_close(inode.id);
                self.delegations.revoke(inode);
                inode.begin_release();
                ids.push(inode.id);
                locked.push((inode, opening));
            }
        }
        stream::iter(&locked)
            .for_each_concurrent(CLOSE_CONCURRENCY, |(inode, _)| async move {
                close_data(inode).await;
                self.sessions.exclude_late_commits(inode).await;
            })
            .await;
        if !ids.is_empty() {
            // The release ends the row delegations.
            self.replies
                .settle_attributes(|id| ids.binary_search(id).is_ok())
                .await;
            let _ordered = self.local_opens.order_release().await;
            // If this fails, the next announcement of open files corrects the OM.
            if let Err(error) = self.sessions.namespace().release(session.id(), ids).await {
                tracing::warn!(%error, "closed files are still held open by the OM");
            }
        }
        self.queue.end_releases();
        for (inode, opening) in locked {
            inode.released();
            drop(opening);
            self.inodes.drop_unused(inode.id);
        }
        // Last, because it waits for a command, and no reader may wait for that.
        let due = Vec::from_iter(batch.into_iter().filter(|it| it.is_finished()));
        let due_ids = Vec::from_iter(due.iter().map(|it| it.id));
        let _reporting = self.releases.begin_report(&due_ids).await;
        let finished = self.take_finished(&due);
        let namespace = self.sessions.namespace();
        if let Err(error) = namespace.report_finished(session.id(), &finished).await {
            tracing::warn!(%error, "the OM announces finished files only after their last close");
        }
    }

    /// Returns the finished files of which the OM has all changes. The others come back with a later batch.
    fn take_finished(&self, batch: &[Arc<Inode>]) -> Vec<u64> {
        let mut ids = Vec::new();
        for inode in batch {
            if inode.has_queued_changes() || inode.has_unqueued_data() {
                self.releases.push(inode.id);
            } else if inode.take_finished() {
                ids.push(inode.id);
            }
        }
        ids
    }
}

/// Frees the file's reader and writer.
async fn close_data(inode: &Inode) {
    let Some(data) = inode.data_if_any() else {
        return;
    };
    free_reader(inode);
    let writer = data.writer.lock().await.take();
    if let Some(writer) = writer {
        writer.close().await;
    }
}

fn free_reader(inode: &Inode) {
    if let Some(data) = inode.data_if_any() {
        *data.reader.lock() = None;
    }
}
