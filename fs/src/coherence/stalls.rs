//! Reports the recalled files whose data takes long to reach the datanodes (docs/design/caching.md).
//!
//! Suppose that mount A cannot send a file, and a user on mount B runs `ls -l`. The recall has stopped A from buffering
//! further writes, so the size that the file will have is known. A reports it, and the OM shows it to B.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_client::Session;
use ozone_client::model::grants::NO_BYTES;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::kernel::pending_replies::PendingReplies;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::wire::{ReturnDelegationRequest, StalledFile};
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::WriteBackQueue;

/// Pacing: most flushes end before the first report. Each further pause is twice as long, up to the limit.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Most files in one report.
const MAX_REPORTED: usize = 1000;

/// The files of one recall that are not flushed yet.
#[derive(Default)]
pub(super) struct Unflushed(Mutex<BTreeMap<u64, Arc<Inode>>>);

impl Unflushed {
    pub(super) fn add(&self, file: &Arc<Inode>) {
        self.0.lock().insert(file.id, file.clone());
    }

    /// Must precede the return of the file, after which it may have new writes.
    pub(super) fn remove(&self, file: &Inode) {
        let mut files = self.0.lock();
        files.remove(&file.id);
        if let Some(data) = file.data_if_any() {
            data.forfeiture.end();
        }
    }

    fn forfeit(&self, id: u64) {
        if let Some(file) = self.0.lock().get(&id) {
            tracing::error!(inode = id, name = ?file.reference().name, "another client waits for this file, and no datanode answers this host: check its network");
            file.data().forfeiture.begin();
        }
    }
}

/// Sends the reports, and carries out the OM's answers.
pub(crate) struct StallReporter {
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    requests: Arc<Requests>,
    replies: Arc<PendingReplies>,
    delegations: Arc<WriteDelegations>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl StallReporter {
    pub(crate) fn new(
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        requests: &Arc<Requests>,
        replies: &Arc<PendingReplies>,
        delegations: &Arc<WriteDelegations>,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        Self {
            dirty: dirty.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            requests: requests.clone(),
            replies: replies.clone(),
            delegations: delegations.clone(),
            clock: clock.clone(),
        }
    }

    /// Reports the `unflushed` files of the recall `number`, until it `is_done`.
    pub(super) async fn run(
        &self,
        number: u64,
        unflushed: &Unflushed,
        session: &Session,
        is_done: &CancellationToken,
    ) {
        let mut pause = FIRST_PAUSE;
        // Only the pause may be cancelled: a report takes invalidations that no one else would carry out.
        while is_done
            .run_until_cancelled(self.clock.sleep(pause))
            .await
            .is_some()
        {
            pause = LONGEST_PAUSE.min(2 * pause);
            let files = Vec::from_iter(unflushed.0.lock().values().cloned());
            for files in files.chunks(MAX_REPORTED) {
                self.report(number, files, unflushed, session).await;
            }
        }
    }

    async fn report(
        &self,
        number: u64,
        files: &[Arc<Inode>],
        unflushed: &Unflushed,
        session: &Session,
    ) {
        let mut stalled = Vec::new();
        for file in files {
            stalled.extend(self.describe(file, unflushed).await);
        }
        if stalled.is_empty() {
            return;
        }
        let silence = self.silence();
        let request = ReturnDelegationRequest {
            number,
            stalled,
            silence_ms: u64::try_from(silence.as_millis()).unwrap_or(u64::MAX),
            ..Default::default()
        };
        let Ok(reply) = session.return_delegations(request).await else {
            return;
        };
        // Otherwise a datanode has answered meanwhile.
        if !silence.is_zero() && self.silence() >= silence {
            reply.forfeited.iter().for_each(|id| unflushed.forfeit(*id));
        }
        for file in files.iter().filter(|it| reply.outdated.contains(&it.id)) {
            // After a failure, the next reply asks again.
            let _ = self.requests.fetch(file, &NO_BYTES).await;
        }
    }

    fn silence(&self) -> Duration {
        self.sessions.client().data().silence()
    }

    /// Sends the other changes of a file. Returns `None` unless it has unsent writes, and no more can follow.
    async fn describe(&self, file: &Inode, unflushed: &Unflushed) -> Option<StalledFile> {
        self.queue.drain_inode(file).await.ok()?;
        {
            // The reply to a create may have brought the delegation again. After the return, that would be a new one.
            let files = unflushed.0.lock();
            self.delegations.revoke(files.get(&file.id)?);
        }
        self.dirty.drain_admitted();
        self.replies.settle_attributes(|id| *id == file.id).await;
        let is_appending = file.keep_or_expire_append(self.clock.monotonic());
        self.dirty.drain_admitted();
        if is_appending || file.is_create_unanswered() || file.has_queued_changes() {
            return None;
        }
        // The row first: a commit after this makes the report outdated instead of incomplete.
        let (update_id, replication) = file.with_row(|row| (row.update_id, row.replication));
        let buffer = file.data_if_any()?.buffer.lock();
        let times = buffer.times()?;
        Some(StalledFile {
            object_id: file.id,
            update_id,
            end: buffer.end(),
            bytes: buffer.bytes() as u64,
            mtime_ns: times.mtime_ns,
            ctime_ns: times.ctime_ns,
            replication,
        })
    }
}
