//! Requests directory delegations (docs/design/caching.md). The first change in a directory waits for the answer, which costs less
//! than a synchronous change.

mod links;
mod siblings;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use parking_lot::Mutex;

use self::links::LinkRequests;
use self::siblings::Series;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::errno::Result;
use crate::kernel::entries::Entries;
use crate::session::sessions::Sessions;
use crate::wire::{InodeRef, ReadDirResponse};
use crate::write_back_queue::WriteBackQueue;

/// Number of entries that come with a delegation.
const PAGE: u32 = 256;
/// Most requests for one change. A recall of any directory voids a grant in flight, and a reply may lack its leases.
const ATTEMPTS: u32 = 3;
/// Longest wait of a change for a delegation, and the interval at which it polls the queue.
const TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The pause after an error.
const ERROR_DELAY: Duration = Duration::from_secs(3);
/// How long a refusal is remembered after its pause, and for how many directories.
const MEMORY: Duration = Duration::from_secs(3);
const MAX_REFUSALS: usize = 10_000;

struct Refusal {
    retry_at: Duration,
    /// Number of changes since the first refusal of the series.
    changes: u32,
}

/// The outcome of one request.
enum Answer {
    /// With the pause that the OM demands.
    Refused(Duration),
    /// The grant, or a lease in the reply, is void.
    Void,
    /// With the subdirectories, if the page has all entries.
    Granted(Vec<InodeRef>),
}

/// Gets the delegations that changes need.
pub(crate) struct DirectoryDelegations {
    refusals: Mutex<HashMap<u64, Refusal>>,
    series: Mutex<Series>,
    links: Mutex<LinkRequests>,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    entries: Arc<Entries>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl DirectoryDelegations {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        entries: &Arc<Entries>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            refusals: Mutex::default(),
            series: Mutex::default(),
            links: Mutex::default(),
            leases: leases.clone(),
            inodes: inodes.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            entries: entries.clone(),
            clock: clock.clone(),
        })
    }

    /// Asks for the delegation of `dir`, unless the mount has it or was refused lately. Returns whether it has it now.
    pub(super) async fn acquire(self: &Arc<Self>, dir: &Inode) -> bool {
        if self.queue.is_delegated(dir.id) {
            return true;
        }
        if dir.children().bucket_id == 0 || !self.leases.alive() {
            return false;
        }
        let Some(changes) = self.count_change(dir.id) else {
            return false;
        };
        let delay = tokio::select! {
            biased;
            outcome = Box::pin(self.request(dir, changes)) => outcome.unwrap_or_else(|error| {
                tracing::debug!(directory = dir.id, %error, "no delegation: changes are synchronous");
                Some(ERROR_DELAY)
            }),
            () = self.clock.sleep(TIMEOUT) => Some(ERROR_DELAY),
        };
        self.record_answer(dir.id, changes, delay);
        if delay.is_none() {
            self.prefetch_siblings(dir);
        }
        self.queue.is_delegated(dir.id)
    }

    /// Returns the number of changes that have wanted the delegation, or `None` if it is too early to ask again.
    fn count_change(&self, dir: u64) -> Option<u32> {
        let (mut refusals, now) = (self.refusals.lock(), self.clock.monotonic());
        let Some(refusal) = refusals
            .get_mut(&dir)
            .filter(|it| now < it.retry_at + MEMORY)
        else {
            return Some(1);
        };
        refusal.changes = refusal.changes.saturating_add(1);
        (now >= refusal.retry_at).then_some(refusal.changes)
    }

    fn record_answer(&self, dir: u64, changes: u32, delay: Option<Duration>) {
        let mut refusals = self.refusals.lock();
        if refusals.len() >= MAX_REFUSALS {
            refusals.clear();
        }
        match delay.map(|delay| self.clock.monotonic() + delay) {
            Some(retry_at) => refusals.insert(dir, Refusal { retry_at, changes }),
            None => refusals.remove(&dir),
        };
    }

    /// Returns the pause that the OM demands after a refusal.
    async fn request(&self, dir: &Inode, changes: u32) -> Result<Option<Duration>> {
        for _ in 0..ATTEMPTS {
            match self.ask(dir, changes).await? {
                Answer::Refused(pause) => return Ok(Some(pause)),
                Answer::Void => {}
                Answer::Granted(_) => break,
            }
        }
        if self.queue.lacks_ids() {
            self.queue.request_ids();
        }
        while self.queue.lacks_ids() {
            self.clock.sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Sends one request. Without `changes` it is a prefetch, which recalls no other mount.
    async fn ask(&self, dir: &Inode, changes: u32) -> Result<Answer> {
        while self.queue.is_returning(dir.id) {
            self.clock.sleep(POLL_INTERVAL).await;
        }
        let issued = self.leases.change_epoch();
        // The page must show all earlier changes. Later ones void it.
        self.queue.drain_inode(dir).await?;
        let limit = if changes > 0 && self.is_complete(dir) {
            1
        } else {
            PAGE
        };
        let reply = self
            .sessions
            .namespace()
            .delegate_directory(dir.children(), limit, changes)
            .await?;
        let (Some(found), Some(page)) = (reply.directory, reply.page) else {
            return Ok(Answer::Refused(Duration::from_millis(
                reply.retry_ms.into(),
            )));
        };
        let subdirectories: Vec<_> = page
            .entries
            .iter()
            .filter(|entry| entry.row.is_none() && !page.more)
            .filter_map(|entry| entry.r#ref.clone())
            .collect();
        dir.update_from_read(found, issued);
        let is_listed = self.cache_page(dir, page, issued)? && limit == PAGE;
        if self.queue.add_delegation(dir.id, issued) {
            self.entries.end_contention(dir);
            if dir.is_leased() && (is_listed || self.is_complete(dir)) {
                return Ok(Answer::Granted(subdirectories));
            }
        }
        Ok(Answer::Void)
    }

    fn is_complete(&self, dir: &Inode) -> bool {
        dir.names().lock().list(b"", 0, &self.leases).is_some()
    }

    /// Returns false if the page may not be cached.
    fn cache_page(&self, dir: &Inode, page: ReadDirResponse, issued: RequestEpoch) -> Result<bool> {
        let locations = page.entries.iter().filter_map(|entry| entry.r#ref.as_ref());
        let names = locations.map(|location| (&location.name[..], location.object_id));
        if !page.leased
            || !dir
                .names()
                .lock()
                .insert_page(b"", names, page.more, issued)
        {
            return Ok(false);
        }
        for file in page.entries.into_iter().filter(|entry| entry.row.is_some()) {
            self.inodes.insert_unreferenced(file, issued)?;
        }
        Ok(true)
    }
}
