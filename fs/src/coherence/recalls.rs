//! Gives up the right to buffer changes: for a file or a directory. Passes on the recalls of reservations and lock delegations.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashSet;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, stream};
use ozone_client::{ClientError, Session};
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::RequestEpoch;
use crate::cache::write_buffer::Commit;
use crate::coherence::stalls::{StallReporter, Unflushed};
use crate::data::background::with_permit;
use crate::data::flush::{FLUSH_CONCURRENCY, Flusher};
use crate::kernel::pending_replies::PendingReplies;
use crate::ledger::{Kind, Record};
use crate::locks::LockManager;
use crate::session::sessions::Sessions;
use crate::session::tasks::Tasks;
use crate::wire::{Recall, ReturnDelegationRequest, UnsentFile, UnsentFiles};
use crate::write_back::local_opens::LocalOpens;
use crate::write_back::quotas::Quotas;
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::WriteBackQueue;

/// Pacing of the checks for the end of a split append, or of a flush.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Pacing of the attempts to send changes, and to return their delegations.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Pacing: a burst of changes ends with a pause of this length. A recall waits for that, up to the limit.
const BURST_PAUSE: Duration = Duration::from_millis(3);
const BURST_LIMIT: Duration = Duration::from_millis(30);
/// Most files in one return.
const MAX_RETURNED: usize = 1000;

/// The record of a recall that has no answer yet.
#[derive(Clone, PartialEq, Message)]
struct RecallRecord {
    #[prost(uint64, tag = "1")]
    session: u64,
    #[prost(message, optional, tag = "2")]
    recall: Option<Recall>,
}

/// Carries out recalls.
pub(crate) struct Recalls {
    /// The session and the number of each recall in progress.
    running: DashSet<(u64, u64)>,
    replies: Arc<PendingReplies>,
    inodes: Arc<InodeTable>,
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    quotas: Arc<Quotas>,
    delegations: Arc<WriteDelegations>,
    local_opens: Arc<LocalOpens>,
    flusher: Arc<Flusher>,
    stalls: StallReporter,
    lock_manager: Arc<LockManager>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
}

#[boxed_async]
impl Recalls {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        replies: &Arc<PendingReplies>,
        inodes: &Arc<InodeTable>,
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        quotas: &Arc<Quotas>,
        delegations: &Arc<WriteDelegations>,
        local_opens: &Arc<LocalOpens>,
        flusher: &Arc<Flusher>,
        stalls: StallReporter,
        lock_manager: &Arc<LockManager>,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            running: DashSet::default(),
            replies: replies.clone(),
            inodes: inodes.clone(),
            dirty: dirty.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            quotas: quotas.clone(),
            delegations: delegations.clone(),
            local_opens: local_opens.clone(),
            flusher: flusher.clone(),
            stalls,
            lock_manager: lock_manager.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Carries out recalls in the background. Their commits wait for other mounts' acknowledgements, so this mount's own
    /// acknowledgements must not wait for them.
    pub(super) fn handle(self: &Arc<Self>, recalls: &[Recall], session: &Arc<Session>) {
        for recall in recalls.iter().filter(|it| !it.is_inherited) {
            let key = (session.id(), recall.number);
            if let Some(reserved) = recall.reservation {
                self.quotas.recall(reserved);
            } else if let Some(locks) = recall.locks {
                self.lock_manager.recall(locks);
            } else if self.running.insert(key) {
                let record = self.record(recall, session);
                let (this, recall, session) = (self.clone(), recall.clone(), session.clone());
                self.tasks.spawn("recall", async move {
                    this.carry_out(recall, &session).await;
                    this.running.remove(&key);
                    drop(record);
                });
            }
        }
    }

    /// Must precede the acknowledgement of the recall, after which the OM does not repeat it.
    fn record(&self, recall: &Recall, session: &Session) -> Option<Record> {
        self.queue.ledger().add(Kind::Recall, || RecallRecord {
            session: session.id(),
            recall: Some(recall.clone()),
        })
    }

    /// Answers the recalls that the last server has left open.
    pub(super) fn resume(self: &Arc<Self>) {
        for data in self.inodes.open().iter().filter_map(|it| it.data_if_any()) {
            data.delegation.lock().resume_append(self.clock.monotonic());
        }
        let (ledger, session) = (self.queue.ledger(), self.sessions.current());
        for (id, record) in ledger.all::<RecallRecord>(Kind::Recall) {
            match record.recall.filter(|_| record.session == session.id()) {
                Some(recall) if recall.is_inherited => self.reclaim(recall.number, &session),
                Some(recall) => self.handle(&[recall], &session),
                None => {}
            }
            ledger.remove(Kind::Recall, id);
        }
    }

    /// Returns each file as soon as its changes are applied, so that one that is stuck delays no other.
    async fn carry_out(
        &self,
        Recall {
            number,
            mut object_ids,
            ..
        }: Recall,
        session: &Session,
    ) {
        tracing::debug!(number, count = object_ids.len(), "delegations recalled");
        self.finish_burst(&object_ids).await;
        self.delegations.note_recall();
        let directories = self.queue.begin_return(Some(&object_ids));
        object_ids.retain(|id| directories.binary_search(id).is_err());
        let permits = &Semaphore::new(FLUSH_CONCURRENCY);
        let unflushed = &Unflushed::default();
        let returns = FuturesUnordered::new();
        for id in object_ids {
            let file = self
                .inodes
                .peek(id)
                .inspect(|file| self.delegations.revoke(file))
                .inspect(|file| unflushed.add(file));
            returns.push(
                async move {
                    if let Some(file) = file {
                        with_permit(permits, &*self.clock, || self.flush_file(&file)).await;
                        unflushed.remove(&file);
                    }
                    vec![id]
                }
                .boxed(),
            );
        }
        if !directories.is_empty() {
            returns.push(
                async move {
                    self.flush_directories(&directories).await;
                    directories
                }
                .boxed(),
            );
        }
        let is_done = CancellationToken::new();
        let answers = async {
            self.return_each(number, returns, session).await;
            is_done.cancel();
        };
        futures::join!(
            answers,
            self.stalls.run(number, unflushed, session, &is_done)
        );
    }

    /// Returns the objects as the `flushes` yield them. Those go on during a return.
    async fn return_each(
        &self,
        number: u64,
        flushes: FuturesUnordered<BoxFuture<'_, Vec<u64>>>,
        session: &Session,
    ) {
        let answer = |ids: Vec<Vec<u64>>| {
            let request = ReturnDelegationRequest {
                number,
                object_ids: ids.concat(),
                ..Default::default()
            };
            self.answer(session, move || request.clone())
        };
        let flushed = flushes.ready_chunks(MAX_RETURNED);
        flushed.for_each_concurrent(None, answer).await;
    }

    /// Lets a burst of changes end, so that mounts which share a directory or a file work in turns.
    async fn finish_burst(&self, objects: &[u64]) {
        let limit = self.clock.monotonic() + BURST_LIMIT;
        loop {
            let files = objects.iter().filter_map(|id| self.inodes.peek(*id));
            let used = files
                .filter_map(|file| self.delegations.last_use(&file))
                .max();
            let used = used.max(self.queue.last_use(objects));
            let end = used.map_or(Duration::ZERO, |used| limit.min(used + BURST_PAUSE));
            let left = end.saturating_sub(self.clock.monotonic());
            if left.is_zero() {
                return;
            }
            self.clock.sleep(left).await;
        }
    }

    /// Repeats an answer until the OM has it, because the OM does not repeat an acknowledged recall.
    async fn answer(&self, session: &Session, request: impl Fn() -> ReturnDelegationRequest) {
        while session.check().is_ok() {
            match session.return_delegations(request()).await {
                Ok(_) | Err(ClientError::SessionExpired) => return,
                Err(error) => tracing::debug!(%error, "cannot return delegations: retrying"),
            }
            self.clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Returns when no queued change is left, and none can follow. Precedes a cache reset, because only the cache shows
    /// those changes. The OM recalls the delegations when another client needs them.
    pub(super) async fn give_up_directories(&self) {
        self.flush_directories(&self.queue.begin_return(None)).await;
    }

    /// Answers the inherited recall of a new leader, after the cache reset has voided all delegations.
    pub(super) fn reclaim(self: &Arc<Self>, number: u64, session: &Arc<Session>) {
        let recall = Recall {
            number,
            is_inherited: true,
            ..Default::default()
        };
        let record = self.record(&recall, session);
        let (this, session) = (self.clone(), session.clone());
        self.tasks.spawn("recall", async move {
            let (asked, named) = (this.inodes.request_epoch(), Mutex::default());
            let request = || {
                let files = this.unsent_files();
                let name = |file: &Arc<Inode>| UnsentFile {
                    bucket_id: file.parent().bucket_id,
                    object_id: file.id,
                };
                let unsent = Some(UnsentFiles {
                    files: files.iter().map(name).collect(),
                });
                *named.lock() = files;
                ReturnDelegationRequest {
                    number,
                    unsent,
                    ..Default::default()
                }
            };
            this.answer(&session, request).await;
            this.confirm(named.into_inner(), asked);
            drop(record);
        });
    }

    /// Returns the files with buffered writes of which the OM knows.
    pub(super) fn known_files(&self) -> impl Iterator<Item = Arc<Inode>> {
        (self.dirty.files()).filter(|file| self.delegations.is_known_to_om(file))
    }

    /// Records that the OM recalls the `files` by itself, so the return of their directories need not wait for their data.
    pub(super) fn confirm(&self, files: Vec<Arc<Inode>>, since: RequestEpoch) {
        for file in files {
            file.data().delegation.lock().confirm(since.generation);
        }
    }

    fn unsent_files(&self) -> Vec<Arc<Inode>> {
        self.dirty.drain_admitted();
        // First, because the last part of an append moves its file from this list to the other.
        let mut files = self.inodes.open();
        files.retain(|file| file.keep_or_expire_append(self.clock.monotonic()));
        self.dirty.drain_admitted();
        files.extend(self.dirty.files());
        files
    }

    /// Sends the changes that rely on the delegation of a file, which is revoked.
    async fn flush_file(&self, file: &Inode) {
        let is_new = file.is_create_unanswered();
        self.empty_buffer(file).await;
        if is_new || file.has_queued_changes() {
            while self.queue.drain().await.is_err() {
                self.clock.sleep(RETRY_DELAY).await;
            }
            // Until the reply to its create, the delegation of the directory has admitted writes. A repeated batch may
            // even have brought the file's delegation again.
            self.delegations.revoke(file);
            self.empty_buffer(file).await;
        }
        self.replies.settle_attributes(|id| *id == file.id).await;
    }

    /// Commits the buffer of a file, including the rest of a split append.
    async fn empty_buffer(&self, inode: &Inode) {
        self.dirty.drain_admitted();
        let Some(data) = inode.data_if_any() else {
            return;
        };
        while inode.keep_or_expire_append(self.clock.monotonic()) {
            self.delegations.revoke(inode);
            self.clock.sleep(POLL_INTERVAL).await;
        }
        self.dirty.drain_admitted();
        // A write-through holds the lock with an empty buffer, and may wait for a mount that waits for this return.
        let mut lock = Box::pin(data.writer.lock());
        while !data.buffer.lock().is_clean() {
            tokio::select! {
                biased;
                mut writer = &mut lock => {
                    self.flusher.write_out_locked(inode, data, &mut writer, Commit::All).await;
                    break;
                }
                () = self.clock.sleep(POLL_INTERVAL) => {}
            }
        }
        // A place in the lock's queue would keep other flushes out.
        drop(lock);
        self.sessions.exclude_late_commits(inode).await;
    }

    /// Sends the changes and the buffered data that rely on the delegations of `directories`, which are sorted.
    async fn flush_directories(&self, directories: &[u64]) {
        self.dirty.drain_admitted();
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
                if self.queue.drain_inode(&inode).await.is_err()
                    || !self.delegations.is_known_to_om(&inode)
                {
                    Box::pin(self.empty_buffer(&inode)).await;
                }
            })
            .await;
        while let Err(error) = self.queue.finish_return(directories).await {
            tracing::debug!(%error, "cannot send the changes of recalled directories: retrying");
            self.clock.sleep(RETRY_DELAY).await;
        }
        if let Err(error) = self.local_opens.report().await {
            tracing::warn!(%error, "directory delegations returned, but open files could not be reported");
        }
        self.replies.settle(directories).await;
    }
}
