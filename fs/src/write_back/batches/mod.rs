//! Sends the write-back queue to the OM. Only one batch is in flight at a time, which preserves the order of changes.
//! Changes queued meanwhile form the next batch.

mod late;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_client::wire::om::Status;
use ozone_client::{ClientError, Session};
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use ozone_telemetry::metric;
use tokio::sync::{oneshot, watch};

use self::late::CatchUp;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::kernel::Stale;
use crate::kernel::invalidator::Invalidator;
use crate::ledger::Record;
use crate::ledger::change::{BatchCall, BatchRecord};
use crate::session::callers::Callers;
use crate::session::losses::Losses;
use crate::session::release_queue::ReleaseQueue;
use crate::session::sessions::Sessions;
use crate::session::timeouts::Timeouts;
use crate::settings::TICK;
use crate::wire;
use crate::wire::batch_part::Change;
use crate::write_back::content::ContentWriteBack;
use crate::write_back::recovery::Recovery;
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::part::{EntryName, Part};
use crate::write_back_queue::trailing_create::TrailingCreate;
use crate::write_back_queue::{WRITE_BACK_AGE, WriteBackQueue};

/// Number of object ids per reservation.
const IDS_PER_RESERVATION: u64 = 50_000;

/// The OM's reply to one part of a batch.
type Outcome = Result<Option<wire::Inode>, ClientError>;

/// Sends the queue, and applies the OM's replies to the caches.
pub(crate) struct BatchSender {
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    timeouts: Arc<Timeouts>,
    losses: Arc<Losses>,
    releases: Arc<ReleaseQueue>,
    invalidator: Arc<Invalidator>,
    delegations: Arc<WriteDelegations>,
    content: Arc<ContentWriteBack>,
    recovery: Recovery,
    catch_up: tokio::sync::Mutex<CatchUp>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl BatchSender {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        callers: &Arc<Callers>,
        timeouts: &Arc<Timeouts>,
        losses: &Arc<Losses>,
        releases: &Arc<ReleaseQueue>,
        invalidator: &Arc<Invalidator>,
        delegations: &Arc<WriteDelegations>,
        content: &Arc<ContentWriteBack>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leases: leases.clone(),
            inodes: inodes.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            callers: callers.clone(),
            timeouts: timeouts.clone(),
            losses: losses.clone(),
            releases: releases.clone(),
            invalidator: invalidator.clone(),
            delegations: delegations.clone(),
            content: content.clone(),
            recovery: Recovery {
                leases: leases.clone(),
                inodes: inodes.clone(),
                sessions: sessions.clone(),
                timeouts: timeouts.clone(),
                invalidator: invalidator.clone(),
                clock: clock.clone(),
            },
            catch_up: tokio::sync::Mutex::default(),
            clock: clock.clone(),
        })
    }

    /// Sends due batches and reserves object ids, until `stop`.
    pub(crate) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                () = self.queue.wait_due() => {}
                () = self.clock.sleep(self.clock.until_tick(TICK)) => self.queue.send_aged(WRITE_BACK_AGE),
                _ = stop.changed() => return,
            }
            while self.send_batch().await {}
            if self.queue.lacks_ids() {
                self.reserve_ids().await;
            }
        }
    }

    /// Sends one batch. Returns false if none is due or sending failed.
    async fn send_batch(&self) -> bool {
        let (caller, mut parts) = self.queue.take();
        if parts.is_empty() {
            return false;
        }
        let create = self.queue.take_trailing_create(caller, &parts);
        if self.queue.has_expired(&parts[0]) {
            // Its caller sends it by itself.
            drop(create);
            return self.send_late(caller, parts).await;
        }
        if parts[0].cancelled {
            let issued = self.leases.request_epoch();
            let mut state = self.catch_up.lock().await;
            for part in parts {
                // Only the late changes of an earlier server have data.
                if matches!(
                    part.change.change,
                    Some(Change::Create(_) | Change::Commit(_))
                ) {
                    self.recover(&part, &mut state).await;
                }
                self.apply_outcome(part, Err(Errno::EIO.into()), issued);
            }
            self.queue.complete_batch();
            if self.queue.is_empty() {
                *state = CatchUp::default();
            }
            return true;
        }
        let (has_create, call) = (create.is_some(), BatchCall::new(self.queue.ledger()));
        let (mut issued, mut outcomes) = self.send_parts(&call, caller, &mut parts, create).await;
        if has_create && matches!(&outcomes, Err(FsError::Client(error)) if is_refusal(error)) {
            (issued, outcomes) = self.send_parts(&call, caller, &mut parts, None).await;
        }
        if matches!(outcomes, Err(FsError::Client(ClientError::SessionExpired))) {
            self.sessions.probe().await;
            // Marks the parts as expired.
            drop(self.sessions.ensure_open().await);
        }
        // A missing encryption key fails a whole batch. That must not lose the changes in other buckets.
        if outcomes
            .as_ref()
            .is_err_and(|error| error.is(Errno::ENOKEY))
            && let Some(end) = start_of_second_bucket(&parts)
        {
            self.queue.requeue_rest(parts.split_off(end));
            (issued, outcomes) = self.send_parts(&call, caller, &mut parts, None).await;
        }
        let outcomes = match outcomes {
            Ok(outcomes) => outcomes,
            Err(FsError::Client(error)) if is_refusal(&error) => {
                parts.iter().map(|_| Err(error.clone())).collect()
            }
            Err(_) if self.queue.has_expired(&parts[0]) => {
                self.queue.requeue_rest(parts);
                return true;
            }
            Err(error) => {
                tracing::warn!(%error, changes = parts.len(), "changes could not be sent and stay queued");
                self.queue.requeue_failed(parts, error);
                return false;
            }
        };
        metrics::histogram!(metric::FS_BATCH_CHANGES).record(outcomes.len() as f64);
        self.queue.requeue_rest(parts.split_off(outcomes.len()));
        // They end before the record of the call, and after the cancellations that a refusal causes.
        let _records = Vec::from_iter(parts.iter_mut().map(|part| part.record.take()));
        let (mut lost, mut retries) = (false, Vec::new());
        for (part, outcome) in parts.into_iter().zip(outcomes) {
            if outcome.is_err() && part.completes_flush && part.reply.is_some() {
                retries.push(self.await_retry(part.inode.clone()));
            }
            lost |= self.apply_outcome(part, outcome.map_err(FsError::from), issued);
        }
        for committed in retries {
            lost |= !committed.await;
        }
        if lost {
            self.queue.cancel_dependent_parts();
        }
        self.queue.complete_batch();
        true
    }

    async fn send_parts(
        &self,
        watched: &Arc<BatchCall>,
        caller: Option<Caller>,
        parts: &mut [Part],
        create: Option<TrailingCreate>,
    ) -> (RequestEpoch, Result<Vec<Outcome>>) {
        let session = match self.sessions.ensure_open().await {
            Ok(session) => session,
            Err(error) => return (self.leases.request_epoch(), Err(error)),
        };
        if self.queue.has_expired(&parts[0]) {
            return (
                self.leases.request_epoch(),
                Err(ClientError::SessionExpired.into()),
            );
        }
        let records = parts.iter().filter_map(|part| part.record.as_ref());
        let records = Vec::from_iter(records.map(Record::id));
        let mut changes = Vec::with_capacity(parts.len());
        for part in parts {
            declare_open(part, &session);
            changes.push(part.change_to_send(session.id()).await);
        }
        let create = create.filter(|it| [0, session.id()].contains(&it.request.session));
        let namespace = match caller.or(create.as_ref().map(|it| it.caller)) {
            Some(caller) => self.callers.namespace(&caller).await,
            None => self.sessions.namespace().clone(),
        };
        // The session may have been replaced meanwhile, and the changes refer to its blocks and open files.
        let namespace = namespace.for_session(Arc::new(session.id().into()));
        let issued = self.leases.request_epoch();
        let content = BatchRecord {
            call: 0,
            parts: records,
            create: create.as_ref().map_or(0, TrailingCreate::request_id),
        };
        let call = async {
            let request = create.as_ref().map(|it| it.request.clone());
            let send = namespace.batch_and_create(changes, request);
            let (outcomes, created) = watched.clone().scope(content, send).await?;
            if let Some((create, created)) = create.zip(created) {
                create.complete(created, &self.leases);
            }
            Ok::<_, ClientError>(outcomes)
        };
        (issued, self.await_reply(call).await)
    }

    /// Lets the flush of a file repeat its refused commit ahead of the queue, as it must after the loss of a block.
    /// The returned future tells whether the data was committed. Later renames wait for that.
    fn await_retry(&self, inode: Arc<Inode>) -> impl Future<Output = bool> {
        tracing::info!(
            inode = inode.id,
            "a commit was refused: the queue waits for its retry"
        );
        let (sender, committed) = oneshot::channel();
        let data = inode.data();
        *data.retry.lock() = Some(sender);
        // The flush may have timed out already.
        let is_running = data.buffer.lock().in_flight_bytes() > 0;
        if !is_running {
            data.retry.lock().take();
        }
        async move {
            let committed = async { Ok(committed.await) };
            matches!(self.timeouts.run_bounded(committed).await, Ok(Ok(true)))
        }
    }

    /// Applies the outcome of one change to the cache, and passes it to the waiter. Returns whether an acknowledged
    /// change was lost on which later removals may rely.
    fn apply_outcome(
        &self,
        mut part: Part,
        outcome: Result<Option<wire::Inode>>,
        issued: RequestEpoch,
    ) -> bool {
        let reply = part.reply.take();
        let lost = match &outcome {
            Err(error) if reply.is_none() => self.roll_back(&part, error) && part.saves_data(),
            Err(_) => {
                // The cached row has the times of the commit.
                part.inode.invalidate();
                false
            }
            Ok(_) => false,
        };
        let (inode, found) = (&part.inode, outcome.as_ref().ok().and_then(Option::as_ref));
        if let Some(found) = found.filter(|_| part.is_commit() || part.is_truncation()) {
            inode.data().follow_change(part.whole_commit(), found);
        }
        if part.is_truncation() {
            inode.complete_queued_truncation();
        }
        inode.complete_queued_change(found.cloned(), issued);
        if found.is_some_and(|found| found.delegated) {
            self.delegations.accept(inode, issued);
        }
        if inode.is_create_unanswered() && (inode.is_closed_locally() || inode.needs_release()) {
            // Its release has had to wait for the create.
            self.releases.push(inode.id);
        }
        inode.mark_create_answered();
        if part.is_truncation() || (part.is_commit() && reply.is_none()) {
            let version = found.and_then(|found| Some(found.row.as_ref()?.data_version));
            inode.advance_cached(part.queued_at, version);
            self.content.release_queued_buffer(&part);
        }
        if let Some(kept) = part.removed().filter(|removed| removed.needs_release()) {
            self.releases.push(kept.id);
        }
        if let Some(dir) = part
            .removed()
            .filter(|it| outcome.is_ok() && it.is_in_object_store() && it.is_directory())
        {
            self.queue.end_delegation(dir.id);
            self.sessions
                .namespace()
                .directories()
                .inspect(|known| known.remove(dir.id));
        }
        for EntryName { dir, name } in &part.entries {
            dir.names().lock().complete_queued(name);
        }
        let dirs = part.entries.iter().map(|entry| &entry.dir);
        for other in dirs.chain(&part.replaced) {
            other.complete_queued_change(None, issued);
            self.inodes.drop_unused(other.id);
        }
        self.inodes.drop_unused(inode.id);
        if let Some(reply) = reply {
            // The waiter may have been cancelled at shutdown.
            let _ = reply.send(outcome.and_then(|found| Ok(found.ok_or(Errno::EPROTO)?)));
        }
        lost
    }

    /// Rolls back a queued change that the OM has refused, or that has ended with the session. Returns false if
    /// the name to remove is gone anyway.
    fn roll_back(&self, part: &Part, error: &FsError) -> bool {
        let inode = &part.inode;
        let is_unlink = matches!(part.change.change, Some(Change::Unlink(_)));
        let lost = !(is_unlink && (error.is(Errno::ENOENT) || error.is(Errno::EEXIST)));
        if lost {
            let effect = match part.change.change {
                Some(Change::Commit(_) | Change::Publish(_)) => inode.describe_loss(),
                _ => "it is lost",
            };
            tracing::error!(inode = inode.id, %error, "a buffered change was refused: {effect}");
            self.losses.record();
            // Other queued changes of the inode get their own outcomes.
            inode.record_failure(error.clone());
            if self.queue.has_expired(part) {
                inode.record_eviction();
            }
            // A closed file has no handle left to report the loss.
            if part.saves_data()
                && part.entries.is_empty()
                && !inode.is_open()
                && let Some(dir) = self.inodes.peek(inode.parent().parent_id)
            {
                dir.record_failure(error.clone());
            }
        }
        inode.invalidate();
        let mut stale = vec![vec![Stale::Inode(inode.id)]];
        if let Some(removed) = part.removed() {
            removed.undo_queued_unlink();
        }
        if let Some(Change::Create(_)) = part.change.change {
            self.inodes.record_unlink(inode.id, 0);
        }
        for EntryName { dir, name } in &part.entries {
            dir.invalidate();
            if lost {
                dir.record_failure(error.clone());
            }
            dir.names()
                .lock()
                .invalidate(name, self.leases.next_epoch());
            let (dir, name) = (dir.id, name.clone());
            stale.push(vec![Stale::Name { dir, name }]);
        }
        drop(self.invalidator.spawn_invalidation(stale));
        lost
    }

    /// Reserves a new range of object ids. Sends the queue first, because its creates use the previous range.
    async fn reserve_ids(&self) {
        let reserved = async {
            self.send_all().await?;
            Ok::<_, FsError>(
                self.sessions
                    .namespace()
                    .reserve_ids(IDS_PER_RESERVATION)
                    .await?,
            )
        };
        let session = self.sessions.current().id();
        match reserved.await {
            // The ids belong to a session that has expired meanwhile.
            Ok(_) if self.sessions.current().id() != session => {}
            Ok(ids) => self.queue.set_ids(ids),
            Err(error) => {
                tracing::debug!(%error, "cannot reserve object ids: creates are synchronous")
            }
        }
    }

    async fn send_all(&self) -> Result<()> {
        self.queue.send_aged(Duration::ZERO);
        while self.send_batch().await {}
        if self.queue.is_empty() {
            return Ok(());
        }
        Err(Errno::EAGAIN.into())
    }
}

impl BatchSender {
    /// Waits for the reply to a batch, however long it takes. Only the calls that wait for the queue time out.
    async fn await_reply<T>(
        &self,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T> {
        let mut call = pin!(call);
        loop {
            tokio::select! {
                biased;
                reply = &mut call => return Ok(reply?),
                () = self.timeouts.expired() => self.queue.fail_waiters(Errno::ETIMEDOUT.into()),
            }
        }
    }
}

fn start_of_second_bucket(parts: &[Part]) -> Option<usize> {
    let first = parts.first()?.inode.parent().bucket_id;
    parts
        .iter()
        .position(|part| part.inode.parent().bucket_id != first)
}

/// Whether a healthy OM has refused the whole batch.
fn is_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::Om { .. }) && error.om_status() != Some(Status::InternalError)
}

/// Notes in a part whether its new or removed file is open. The OM keeps such a file until the mount releases it.
fn declare_open(part: &mut Part, session: &Session) {
    let open = part.removed().filter(|inode| inode.keep_after_unlink());
    if let (Some(id), Some(expected)) = (open.map(|inode| inode.id), &mut part.change.precondition)
    {
        session.track_open(id);
        expected.removed_is_open = true;
    }
    let Some(Change::Create(create)) = &mut part.change.change else {
        return;
    };
    let open = part.inode.mark_create_sent();
    create.session = if open { session.id() } else { 0 };
    if open {
        session.track_open(part.inode.id);
    }
}
