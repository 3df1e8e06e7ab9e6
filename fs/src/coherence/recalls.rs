//! Gives up the right to buffer changes: for a file, for a directory, or because of a new quota.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashSet;
use futures::{FutureExt, StreamExt, stream};
use ozone_client::Session;
use ozone_common::clock::Clock;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::cache::write_buffer::Commit;
use crate::data::flush::{FLUSH_CONCURRENCY, Flusher};
use crate::data::reservations::Reservations;
use crate::kernel::entries::Entries;
use crate::kernel::pending_replies::PendingReplies;
use crate::objects::quota::UploadQuotas;
use crate::session::sessions::Sessions;
use crate::session::tasks::Tasks;
use crate::wire::{Change, RenewLeasesResponse};
use crate::write_back::local_opens::LocalOpens;
use crate::write_back::quotas::Quotas;
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::WriteBackQueue;

/// Pause between checks for the end of a split append.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a new quota waits for an upload that is busy with a datanode.
/// This is a deadline: the OM checks an upload without a reservation against the quota when it is published.
const UPLOAD_WAIT: Duration = Duration::from_secs(3);

/// Carries out recalls.
pub(crate) struct Recalls {
    /// Numbers of the write delegations that are being returned.
    running: DashSet<u64>,
    /// The last return of directories. Each waits for the one before it.
    returning: Mutex<Option<JoinHandle<()>>>,
    leases: Arc<Leases>,
    entries: Arc<Entries>,
    replies: Arc<PendingReplies>,
    inodes: Arc<InodeTable>,
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    quotas: Arc<Quotas>,
    upload_quotas: Arc<UploadQuotas>,
    delegations: Arc<WriteDelegations>,
    local_opens: Arc<LocalOpens>,
    flusher: Arc<Flusher>,
    reservations: Arc<Reservations>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
}

impl Recalls {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        leases: &Arc<Leases>,
        entries: &Arc<Entries>,
        replies: &Arc<PendingReplies>,
        inodes: &Arc<InodeTable>,
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        quotas: &Arc<Quotas>,
        upload_quotas: &Arc<UploadQuotas>,
        delegations: &Arc<WriteDelegations>,
        local_opens: &Arc<LocalOpens>,
        flusher: &Arc<Flusher>,
        reservations: &Arc<Reservations>,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            running: DashSet::default(),
            returning: Mutex::default(),
            leases: leases.clone(),
            entries: entries.clone(),
            replies: replies.clone(),
            inodes: inodes.clone(),
            dirty: dirty.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            quotas: quotas.clone(),
            upload_quotas: upload_quotas.clone(),
            delegations: delegations.clone(),
            local_opens: local_opens.clone(),
            flusher: flusher.clone(),
            reservations: reservations.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Handles the recalls among `changes` in the background. Their commits wait for other mounts' acknowledgements, so
    /// this mount's own acknowledgements must not wait for them.
    pub(super) fn handle_recalls(self: &Arc<Self>, changes: &[Change], session: u64) {
        for change in changes {
            let (object, number) = (change.object_id, change.delegation);
            if number == 0 || !self.running.insert(number) {
                continue;
            }
            tracing::debug!(inode = object, "write delegation recalled");
            self.delegations.note_recall();
            let this = self.clone();
            self.tasks.spawn("file-recall", async move {
                if let Some(inode) = this.inodes.peek(object) {
                    this.empty_buffer(&inode).await;
                }
                if let Err(error) = this
                    .sessions
                    .namespace()
                    .return_delegation(session, object, number)
                    .await
                {
                    tracing::debug!(inode = object, %error, "cannot return a delegation: the OM repeats the recall");
                }
                this.running.remove(&number);
            });
        }
    }

    /// Ends the delegation of a file and commits its buffer, including the rest of a split append.
    async fn empty_buffer(&self, inode: &Inode) {
        let data = inode.data();
        // First without the lock, which a stream holds most of the time.
        self.delegations.revoke(inode);
        loop {
            let mut writer = data.writer.lock().await;
            self.delegations.revoke(inode);
            self.delegations.drain_admitted();
            if !data.delegation.lock().is_appending(self.clock.monotonic()) {
                self.delegations.drain_admitted();
                self.flusher
                    .write_out_locked(inode, data, &mut writer, Commit::All)
                    .await;
                return;
            }
            drop(writer);
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Lets a burst of changes in the recalled directories end, so that mounts which share them work in turns.
    pub(super) async fn finish_burst(&self, changes: &[Change]) {
        let recalls = changes.iter().filter(|change| change.directory);
        let recalled: Vec<u64> = recalls.map(|change| change.object_id).collect();
        self.queue.finish_burst(&recalled).await;
    }

    /// Returns the directories that a renewal recalls, or for a cache reset all. Whatever has to wait continues in the
    /// background, so that other mounts' changes get their acknowledgements meanwhile.
    pub(super) fn return_directories(
        self: &Arc<Self>,
        renewal: &RenewLeasesResponse,
        session: &Arc<Session>,
    ) {
        let recalls = renewal
            .invalidations
            .iter()
            .filter(|change| change.directory);
        let recalled: Vec<u64> = recalls.clone().map(|change| change.object_id).collect();
        let is_awaited = !recalled.is_empty();
        let held = if renewal.invalidate_all {
            Some(self.queue.begin_return(None))
        } else {
            is_awaited.then(|| self.queue.begin_return(Some(&recalled[..])))
        };
        let offered = recalls.filter(|change| change.all_names);
        let expiry = offered
            .filter_map(|change| self.drop_names(change.object_id))
            .max();
        let earlier = self.returning.lock().take();
        let (this, returner, last) = (self.clone(), session.clone(), renewal.seq);
        let mut work = Box::pin(async move {
            if let Some(earlier) = earlier {
                // It fails only at shutdown.
                let _ = earlier.await;
            }
            if let Some(held) = held {
                this.flush_directories(&held).await;
                this.replies.settle(&held).await;
            }
            this.entries.expire_names(expiry.unwrap_or_default()).await;
            returner.set_returned(last);
        });
        if work.as_mut().now_or_never().is_some() {
            return;
        }
        let session = session.clone();
        *self.returning.lock() = Some(self.tasks.spawn("directory-recall", async move {
            work.await;
            if is_awaited {
                // If this fails, the next renewal reports the return.
                tokio::spawn(async move { session.report_returned().await });
            }
        }));
    }

    /// Waits for the returns in the background.
    pub(super) async fn wait_returned(&self) {
        let last = self.returning.lock().take();
        if let Some(last) = last {
            let _ = last.await;
        }
    }

    /// Drops the cached names of a directory. Returns when the kernel's expire, if it has any.
    fn drop_names(&self, dir: u64) -> Option<Duration> {
        let dir = self.inodes.peek(dir)?;
        let mut names = dir.names().lock();
        names.invalidate_all(self.leases.next_epoch());
        self.entries.expiry(&names)
    }

    /// Sends the changes and the buffered data that rely on the delegations of `directories`, which are sorted.
    async fn flush_directories(&self, directories: &[u64]) {
        self.delegations.drain_admitted();
        let is_inside = |inode: &Inode| {
            directories.binary_search(&inode.parent().parent_id).is_ok()
                || (inode.is_create_unanswered() && inode.with_row(|row| row.nlink > 1))
        };
        let dirty: Vec<_> = self
            .dirty
            .files()
            .filter(|inode| inode.has_unqueued_data() && is_inside(inode))
            .collect();
        stream::iter(dirty)
            .for_each_concurrent(FLUSH_CONCURRENCY, |inode| async move {
                // The reply to its create may bring a delegation.
                if self.queue.drain_inode(&inode).await.is_ok()
                    && !self.delegations.is_delegated(&inode)
                {
                    self.empty_buffer(&inode).await;
                }
            })
            .await;
        if let Err(error) = self.queue.finish_return(directories).await {
            tracing::error!(%error, "directory delegations returned, but not all changes could be sent");
        }
        if let Err(error) = self.local_opens.report().await {
            tracing::warn!(%error, "directory delegations returned, but open files could not be reported");
        }
    }

    /// Handles the notices of new quotas among `changes`. The OM sets the limits after their acknowledgement.
    pub(super) async fn handle_quota_notices(&self, changes: &[Change]) {
        for notice in changes.iter().filter(|change| change.quota) {
            self.quotas.forget(Some(notice.object_id));
            if let Err(error) = self.reservations.flush_bucket(notice.object_id).await {
                tracing::warn!(%error, "cannot send buffered changes before a quota is set");
            }

            let reserved = Box::pin(self.upload_quotas.reserve_uploads(notice.object_id));
            if tokio::time::timeout(UPLOAD_WAIT, reserved).await.is_err() {
                tracing::warn!("a stalled upload gets no reservation before a quota is set");
            }
        }
    }
}
