//! Announces the [unfinished](crate::state::unfinished) files whose mount will not: it has ended, or its report was lost.
//! Also starts the default retention of the finished files that await it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_om_schema::UnfinishedKey;
use ozone_proto::namespace::InodeRef;
use tokio_util::sync::CancellationToken;

use crate::ops::operation::Proposer;
use crate::ops::session::finish;
use crate::request::runner::Runner;
use crate::tables;

/// Pacing: the pause between two pages, and their rows.
const INTERVAL: Duration = Duration::from_secs(1);
const PAGE: usize = 16_384;
/// How long a finished file can still get its time and its final name before its retention starts.
const LOCK_DELAY: Duration = Duration::from_secs(10);

/// Finds the marks of files that their session does not have open for writing.
pub(crate) struct UnfinishedFiles {
    runner: Arc<Runner>,
    /// The end of the last page, unless that was the end of the table.
    last: Option<UnfinishedKey>,
    /// The marks that have had no writer in the last pass over the table, and in this one: session, object id and first
    /// index. Most are gone a moment later, when the next batch of their mount arrives. A recall would only slow that mount.
    /// Each has the time at which it was first found.
    suspects: [HashMap<[u64; 3], Duration>; 2],
}

impl UnfinishedFiles {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            last: None,
            suspects: Default::default(),
        }
    }

    fn has_ended(&self, session: u64) -> bool {
        let leader = &self.runner.leader;
        leader.open_files.silence(session, leader.now()).is_none()
    }

    async fn finish(&self, session: u64, files: &[InodeRef], locks: bool) -> Result<(), WorkError> {
        for request in finish::requests(session, files, locks) {
            // A lock changes the inode, which other mounts may cache.
            if self.has_ended(session) && !locks {
                self.runner.propose_without_revocation(request).await?;
                continue;
            }
            // This recalls the changes that the mount has queued before its close.
            let response = Box::pin(self.runner.run(request.into())).await;
            if !response.success() {
                tracing::debug!(reason = response.message(), "files stay unfinished for now");
                break;
            }
        }
        Ok(())
    }
}

#[boxed_async]
impl Worker for UnfinishedFiles {
    fn name(&self) -> String {
        "unfinished-files".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let (leader, rest) = (&self.runner.leader, Keys::all().after(&self.last));
        let page = leader.read(move |rows| tables::UNFINISHED.scan(rows, &rest, PAGE));
        let page = page.await?;
        self.last = page.get(PAGE - 1).map(|(key, _)| key.clone());
        let now = leader.clock.monotonic();
        let mut due = BTreeMap::<_, Vec<_>>::new();
        for (key, mark) in page {
            let (session, bucket) = (key.session.0, key.bucket.0);
            if leader.open_files.may_have_writer(key.object.0, &[session]) {
                continue;
            }
            let suspect = [session, key.object.0, mark.since];
            let found = self.suspects[0].get(&suspect).copied();
            let is_due = match mark.awaits_lock {
                true => found.is_some_and(|it| now >= it + LOCK_DELAY),
                false => found.is_some() || self.has_ended(session),
            };
            if is_due {
                due.entry((session, bucket, mark.awaits_lock))
                    .or_default()
                    .extend(mark.location);
            }
            self.suspects[1].insert(suspect, found.unwrap_or(now));
        }
        if self.last.is_none() {
            self.suspects[0] = std::mem::take(&mut self.suspects[1]);
        }
        for ((session, _, locks), files) in due.into_iter().take_while(|_| !gate.is_cancelled()) {
            self.finish(session, &files, locks).await?;
        }
        // Suspects and further pages need the whole pause.
        Ok(match self.suspects[0].is_empty() && self.last.is_none() {
            true => Next::Tick(INTERVAL),
            false => Next::After(INTERVAL),
        })
    }
}
