//! The write-back queue: changes that the mount has applied in memory and not yet sent to the OM, in order.
//!
//! Example: a program writes `tmp`, closes it, and renames it to `a`. The create, the content and the rename enter the
//! queue in that order, and no call waits for the OM. A second later they leave as one batch. After a crash, `a` thus
//! has its old or its new content.
//!
//! A change may be queued only under a delegation. The delegation is checked and the change is added under one
//! lock, so a recall cannot miss a change. The queue is sent on demand, by age, or when it holds a full batch.

mod directory_delegation;
pub(crate) mod part;
pub(crate) mod record;
mod sharing;
pub(crate) mod trailing_create;
pub(crate) mod upload;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_client::timesheet::Timesheet;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::ledger::Ledger;
use crate::write_back_queue::directory_delegation::Delegations;
use crate::write_back_queue::part::Part;
use crate::write_back_queue::sharing::Sharing;
use crate::write_back_queue::trailing_create::TrailingCreate;

/// Capacity of the queue. Further changes wait for room.
const MAX_PARTS: usize = 4096;
const MAX_BYTES: usize = 4 << 20;
/// Size limits of one batch.
const BATCH_PARTS: usize = 512;
const BATCH_BYTES: usize = 2 << 20;
/// The unanswered changes while users share the queue, and the size at which a batch is then due. An fsync waits for all
/// earlier changes, also those of another user.
const SHARED_PARTS: u64 = 32;
const SHARED_BATCH_PARTS: usize = 16;
/// The parts among which the release of a file looks for its last change.
const RECENT_PARTS: usize = 64;
/// Buffered data and queued changes are written back at about this age.
pub(crate) const WRITE_BACK_AGE: Duration = Duration::from_secs(1);
/// How long an urgent change waits for an fsync whose batch it can share. That fsync would otherwise wait for two batches.
const URGENT_AGE: Duration = Duration::from_millis(5);

struct QueuedPart {
    part: Part,
    number: u64,
    since: Duration,
}

#[derive(Default)]
struct State {
    delegations: Delegations,
    trailing_create: Option<TrailingCreate>,
    /// Reserved object ids for new inodes.
    ids: Range<u64>,
    parts: VecDeque<QueuedPart>,
    bytes: usize,
    /// Sequence numbers: the last part added, the last part due to be sent, and the end of the acknowledged prefix.
    added: u64,
    due: u64,
    settled: u64,
    /// Sequence number of the last part that was cancelled.
    last_cancelled: u64,
    /// Sequence number of the last part of an earlier session, and whether those parts may have relied on a lock.
    last_late: u64,
    has_lost_lock: bool,
    /// Sequence number of the last urgent part, and the time at which it becomes due.
    urgent: (u64, Duration),
    sharing: Sharing,
    /// Whether no further change may be queued.
    is_closed: bool,
}

impl State {
    fn urgent_deadline(&self) -> Option<Duration> {
        let (number, deadline) = self.urgent;
        (number > self.due).then_some(deadline)
    }

    fn is_full(&self) -> bool {
        self.parts.len() >= MAX_PARTS || self.bytes >= MAX_BYTES
    }

    /// Invariant: queued parts have consecutive sequence numbers above `settled`, which end at `added`.
    fn assert_sequence(&self) {
        let first = self
            .parts
            .front()
            .map_or(self.added + 1, |next| next.number);
        assert_eq!(
            first + self.parts.len() as u64,
            self.added + 1,
            "gap in the write-back queue"
        );
        assert!(self.settled < first, "a settled change is still queued");
        assert!(
            (self.settled..=self.added).contains(&self.due),
            "expected settled <= due <= added"
        );
        debug_assert!(
            !self.parts.is_empty() || self.bytes == 0,
            "the empty write-back queue counts bytes"
        );
    }
}

#[derive(Debug, Clone, Default)]
struct Progress {
    settled: u64,
    /// Number of batches that could not be sent, and the last error.
    failures: u64,
    error: Option<FsError>,
}

pub(crate) struct WriteBackQueue {
    clock: Arc<dyn Clock>,
    leases: Arc<Leases>,
    ledger: Ledger,
    state: Mutex<State>,
    /// Whether `last_late` is not settled. Each write asks, so this needs no mutex.
    has_late_parts: AtomicBool,
    progress: watch::Sender<Progress>,
    /// Wakes the task that sends batches.
    due: Notify,
    /// The waits of that task. It follows no other timesheet.
    pub(crate) sender: Timesheet,
}

/// Permission to append to the queue, valid while its lock is held.
pub(crate) struct QueueGuard<'a> {
    state: &'a mut State,
    ledger: &'a Ledger,
    session: u64,
    /// Whether delegations that are being returned still count.
    is_content: bool,
    now: Duration,
}

impl QueueGuard<'_> {
    /// Takes a reserved object id. Returns `None` if none is left.
    pub(crate) fn next_id(&mut self) -> Option<u64> {
        self.state.ids.next()
    }

    /// Returns the size of the changes that are not sent yet.
    pub(crate) fn bytes(&self) -> usize {
        self.state.bytes
    }

    pub(crate) fn push(&mut self, mut part: Part) {
        if let Some(Caller { uid, .. }) = part.caller {
            let (number, settled) = (self.state.added + 1, self.state.settled);
            self.state.sharing.arrive(uid, number, settled, self.now);
        }
        part.record_basis(self.session);
        part.write_record(self.ledger);
        self.append(part);
    }

    fn append(&mut self, part: Part) {
        self.state.added += 1;
        self.state.bytes += part.bytes;
        self.state.parts.push_back(QueuedPart {
            part,
            number: self.state.added,
            since: self.now,
        });
    }

    /// Returns the last queued change, unless it is in flight.
    pub(crate) fn last_mut(&mut self) -> Option<&mut Part> {
        self.state.parts.back_mut().map(|queued| &mut queued.part)
    }

    /// Follows a change through [`last_mut`](Self::last_mut).
    pub(crate) fn record_last(&mut self) {
        if let Some(last) = self.state.parts.back_mut() {
            last.part.write_record(self.ledger);
        }
    }

    /// Makes all queued changes due within [`URGENT_AGE`].
    pub(crate) fn send_soon(&mut self) {
        let deadline = self
            .state
            .urgent_deadline()
            .unwrap_or(self.now + URGENT_AGE);
        self.state.urgent = (self.state.added, deadline);
    }

    /// Marks all queued changes as due.
    pub(crate) fn send(&mut self) {
        self.state.due = self.state.added;
    }
}

#[boxed_async]
impl WriteBackQueue {
    pub(crate) fn new(clock: Arc<dyn Clock>, leases: Arc<Leases>, ledger: Ledger) -> Self {
        Self {
            clock,
            leases,
            ledger,
            state: Mutex::default(),
            has_late_parts: AtomicBool::new(false),
            progress: watch::Sender::default(),
            due: Notify::new(),
            sender: Timesheet::default(),
        }
    }

    /// Runs `enqueue` to queue a change. Returns `None` if `dir` is not delegated, the leases have expired, the
    /// queue is full or has cancelled parts, or `enqueue` declines.
    pub(crate) fn defer<T>(
        &self,
        dir: u64,
        enqueue: impl FnOnce(&mut QueueGuard<'_>) -> Option<T>,
    ) -> Option<T> {
        self.add(false, |queue| queue.holds(dir).then(|| enqueue(queue))?)
    }

    /// Like [`defer`](Self::defer), for a change of an inode's row.
    pub(crate) fn defer_inode<T>(
        &self,
        inodes: &InodeTable,
        inode: &Inode,
        enqueue: impl FnOnce(&mut QueueGuard<'_>) -> Option<T>,
    ) -> Option<T> {
        self.add(false, |queue| {
            queue.covers(inodes, inode).then(|| enqueue(queue))?
        })
    }

    /// Like [`defer_inode`](Self::defer_inode), for content, which is also accepted while the delegation is being returned.
    pub(crate) fn defer_content<T>(
        &self,
        inodes: &InodeTable,
        inode: &Inode,
        enqueue: impl FnOnce(&mut QueueGuard<'_>) -> Option<T>,
    ) -> Option<T> {
        self.add(true, |queue| {
            queue.covers(inodes, inode).then(|| enqueue(queue))?
        })
    }

    fn add<T>(
        &self,
        is_content: bool,
        enqueue: impl FnOnce(&mut QueueGuard<'_>) -> Option<T>,
    ) -> Option<T> {
        let mut state = self.state.lock();
        if !self.leases.alive()
            || state.is_closed
            || state.is_full()
            || state.settled < state.last_cancelled
        {
            return None;
        }
        let now = self.clock.monotonic();
        let result = enqueue(&mut QueueGuard {
            state: &mut state,
            ledger: &self.ledger,
            session: self.leases.session(),
            is_content,
            now,
        });
        let batch = match state.sharing.is_shared(now) {
            true => SHARED_BATCH_PARTS,
            false => BATCH_PARTS,
        };
        if state.parts.len() >= batch || state.bytes >= BATCH_BYTES {
            state.due = state.added;
        }
        state.assert_sequence();
        let send = state.due > state.settled || state.urgent.0 == state.added;
        drop(state);
        if send {
            self.due.notify_one();
        }
        result
    }

    /// Lets the last queued change of a finished file tell the OM so. Returns false if it has none that could.
    pub(crate) fn finish_with_last_part(&self, inode: &Inode) -> bool {
        let mut state = self.state.lock();
        let recent = state.parts.iter_mut().rev().take(RECENT_PARTS);
        let last = recent
            .map(|it| &mut it.part)
            .find(|it| it.inode.id == inode.id);
        let Some(last) = last.filter(|it| it.removed().is_none_or(|it| it.id != inode.id)) else {
            return false;
        };
        last.change.finishes |= inode.take_finished();
        true
    }

    /// Has all further changes sent before they return.
    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().parts.is_empty()
    }

    /// Waits until the OM has replied to all changes queued so far. Fails if a batch cannot be sent.
    pub(crate) async fn drain(&self) -> Result<()> {
        self.drain_through(u64::MAX).await
    }

    /// Like [`drain`](Self::drain), for the changes up to the sequence number `last`.
    async fn drain_through(&self, last: u64) -> Result<()> {
        let (target, mut progress) = {
            let mut state = self.state.lock();
            let target = last.min(state.added);
            if state.settled >= target {
                return Ok(());
            }
            state.due = state.added;
            (target, self.progress.subscribe())
        };
        let failures = progress.borrow().failures;
        self.due.notify_one();
        let done = progress.wait_for(|p| p.settled >= target || p.failures > failures);
        match self.sender.follow(done).await {
            Ok(progress) if progress.settled >= target => Ok(()),
            Ok(progress) => progress.error.clone().map_or(Ok(()), Err),
            Err(_) => Ok(()),
        }
    }

    /// Waits while the queue is full, or long for a shared one, but not beyond a batch that cannot be sent.
    pub(crate) async fn wait_for_room(&self) {
        let now = self.clock.monotonic();
        let (is_full, added, is_shared) = {
            let state = self.state.lock();
            (state.is_full(), state.added, state.sharing.is_shared(now))
        };
        if is_shared {
            // Only for earlier changes, so that a flood cannot starve this call. The change itself meets any failure.
            let _ = self.drain_through(added.saturating_sub(SHARED_PARTS)).await;
            return;
        }
        if !is_full {
            return;
        }
        let mut progress = self.progress.subscribe();
        let failures = progress.borrow().failures;
        self.send_aged(Duration::ZERO);
        while progress.borrow_and_update().failures == failures {
            if !self.state.lock().is_full() || self.sender.follow(progress.changed()).await.is_err()
            {
                return;
            }
        }
    }

    /// Whether changes of an earlier session are still queued.
    pub(crate) fn has_late_parts(&self) -> bool {
        self.has_late_parts.load(Ordering::Acquire)
    }

    /// Whether those changes may be sent. A lock can guard any file, and its next holder has relied on their absence.
    pub(crate) fn may_send_late(&self) -> bool {
        !self.state.lock().has_lost_lock
    }

    /// Cancels the queued removals after an earlier change was lost. Nothing more is queued until they
    /// are rolled back, because it could build on them.
    pub(crate) fn cancel_dependent_parts(&self) {
        let state = &mut *self.state.lock();
        for QueuedPart { part, number, .. } in &mut state.parts {
            if part.is_unsafe_after_loss() {
                (part.cancelled, state.last_cancelled) = (true, state.last_cancelled.max(*number));
                part.write_record(&self.ledger);
            }
        }
        state.due = state.added;
    }

    /// Fails the calls that wait for the queue with `error`. The changes stay queued.
    pub(crate) fn fail_waiters(&self, error: FsError) {
        self.progress.send_modify(|p| {
            p.failures += 1;
            p.error = Some(error);
        });
    }

    /// Waits until changes are due or object ids are needed.
    pub(crate) async fn wait_due(&self) {
        let Some(deadline) = self.state.lock().urgent_deadline() else {
            return self.due.notified().await;
        };
        tokio::select! {
            () = self.due.notified() => {}
            () = self.clock.sleep(deadline.saturating_sub(self.clock.monotonic())) => {
                let mut state = self.state.lock();
                let (number, _) = std::mem::take(&mut state.urgent);
                state.due = state.due.max(number);
            }
        }
    }

    /// Marks all changes as due if the oldest has been queued for `age`.
    pub(crate) fn send_aged(&self, age: Duration) {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        let front = state.parts.front().map(|queued| queued.since);
        if front.is_some_and(|since| now.saturating_sub(since) >= age) {
            state.due = state.added;
            self.due.notify_one();
        }
    }

    /// Removes the next batch of due parts, possibly empty, and returns it with its caller. A batch mixes neither users,
    /// nor cancelled parts with others.
    pub(crate) fn take(&self) -> (Option<Caller>, Vec<Part>) {
        let mut state = self.state.lock();
        let (mut caller, mut batch, mut bytes) = (None::<Caller>, Vec::new(), 0);
        while let Some(next) = state.parts.front() {
            let full = batch.len() == BATCH_PARTS || bytes >= BATCH_BYTES;
            let author = next.part.caller;
            let other = caller
                .is_some_and(|caller| author.is_some_and(|author| !author.same_user(&caller)));
            let mixed = batch
                .first()
                .is_some_and(|first: &Part| first.cancelled != next.part.cancelled);
            if next.number > state.due || full || other || mixed {
                break;
            }
            caller = caller.or(author);
            bytes += next.part.bytes;
            batch.extend(state.parts.pop_front().map(|queued| queued.part));
        }
        state.bytes -= bytes;
        state.assert_sequence();
        (caller, batch)
    }

    /// Returns the end of a batch, which the OM did not reach, to the front of the queue. It stays due.
    pub(crate) fn requeue_rest(&self, rest: Vec<Part>) {
        let since = self.clock.monotonic();
        let mut state = self.state.lock();
        for part in rest.into_iter().rev() {
            let number = state
                .parts
                .front()
                .map_or(state.added, |next| next.number - 1);
            state.bytes += part.bytes;
            state.parts.push_front(QueuedPart {
                part,
                number,
                since,
            });
        }
    }

    /// Records that the OM has replied to the batch in flight.
    pub(crate) fn complete_batch(&self) {
        let mut state = self.state.lock();
        state.settled = match state.parts.front() {
            Some(next) => next.number - 1,
            None => state.added,
        };
        state.assert_sequence();
        let settled = state.settled;
        if settled >= state.last_late {
            state.has_lost_lock = false;
            self.has_late_parts.store(false, Ordering::Release);
        }
        drop(state);
        self.progress.send_modify(|p| p.settled = settled);
    }

    /// Returns a batch that could not be sent to the front of the queue, and reports `error` to its waiters.
    pub(crate) fn requeue_failed(&self, parts: Vec<Part>, error: FsError) {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        let mut number = state.settled + parts.len() as u64;
        for mut part in parts.into_iter().rev() {
            if let Some(reply) = part.reply.take() {
                // The receiver may be gone.
                let _ = reply.send(Err(error.clone()));
            }
            state.bytes += part.bytes;
            state.parts.push_front(QueuedPart {
                part,
                number,
                since: now,
            });
            number -= 1;
        }
        state.due = state.settled;
        state.assert_sequence();
        drop(state);
        self.fail_waiters(error);
    }

    /// Waits until the OM has replied to all queued changes of the inode.
    pub(crate) async fn drain_inode(&self, inode: &Inode) -> Result<()> {
        if !inode.has_queued_changes() {
            return Ok(());
        }
        self.drain().await
    }
}

#[cfg(test)]
mod tests;
