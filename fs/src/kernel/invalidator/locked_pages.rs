//! The pages that the kernel has locked for requests that wait in this mount, possibly for hours.
//!
//! A thread that drops such a page sleeps in the kernel, where no signal ends its wait. Opens and invalidations
//! can wait here instead. That decides only where they wait: the kernel still orders them behind the request.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ozone_macros::boxed_async;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::kernel::Stale;
use crate::kernel::invalidator::Invalidator;

/// This many invalidations may wait in the kernel for a page that is known to be locked. Each blocks a thread there, but
/// drops the earlier pages at once.
pub(crate) const MAX_BLOCKED: usize = 128;
/// Pacing: the time for the kernel to repeat a cancelled read.
const REPEAT_TIME: Duration = Duration::from_millis(100);

struct Request {
    bytes: Range<u64>,
    is_finished: watch::Receiver<bool>,
}

/// The waiting requests, by inode number and request id.
#[derive(Default)]
pub(super) struct LockedPages(Mutex<BTreeMap<(u64, u64), Request>>);

/// Lists a request until it is dropped.
pub(crate) struct PageLock<'a> {
    all: &'a LockedPages,
    key: (u64, u64),
    is_finished: watch::Sender<bool>,
}

impl PageLock<'_> {
    /// Ends a request that was not cancelled.
    pub(crate) fn finish(self) {
        self.is_finished.send_replace(true);
    }
}

impl Drop for PageLock<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}

impl LockedPages {
    fn holders(&self, stale: &Stale) -> Vec<watch::Receiver<bool>> {
        let Some((ino, bytes)) = stale.pages() else {
            return Vec::new();
        };
        let all = self.0.lock();
        all.range((ino, 0)..=(ino, u64::MAX))
            .filter(|(_, it)| it.bytes.start < bytes.end && bytes.start < it.bytes.end)
            .map(|(_, it)| it.is_finished.clone())
            .collect()
    }

    pub(super) fn blocks(&self, stale: &Stale) -> bool {
        !self.holders(stale).is_empty()
    }
}

#[boxed_async]
impl Invalidator {
    /// Records that the kernel keeps `bytes` of a file locked until the reply to `request`.
    pub(crate) fn note_locked(&self, ino: u64, request: u64, bytes: Range<u64>) -> PageLock<'_> {
        let (sender, is_finished) = watch::channel(false);
        let (all, key) = (&self.locked, (ino, request));
        all.0.lock().insert(key, Request { bytes, is_finished });
        PageLock {
            all,
            key,
            is_finished: sender,
        }
    }

    /// Waits for the present holders of the pages, and for their repetitions. Later ones could starve the caller.
    async fn await_unlocked(&self, stale: &Stale) {
        loop {
            let mut is_cancelled = false;
            for mut holder in self.locked.holders(stale) {
                is_cancelled |= holder.wait_for(|is_finished| *is_finished).await.is_err();
            }
            if !is_cancelled {
                return;
            }
            self.clock.sleep(REPEAT_TIME).await;
        }
    }

    /// Starts to drop the pages of a file that follow a locked one. An invalidation of the whole file stops at that page.
    pub(crate) fn drop_behind_locked(self: &Arc<Self>, ino: u64) {
        let mut locked = {
            let all = self.locked.0.lock();
            let requests = all.range((ino, 0)..=(ino, u64::MAX));
            Vec::from_iter(requests.map(|(_, it)| it.bytes.clone()))
        };
        locked.sort_by_key(|bytes| bytes.start);
        let starts = locked.iter().skip(1).map(|it| it.start).chain([u64::MAX]);
        let gaps = locked.iter().zip(starts).map(|(it, next)| it.end..next);
        let stale = gaps
            .filter(|gap| !gap.is_empty())
            .map(|gap| vec![Stale::Bytes(ino, gap)]);
        drop(self.spawn_invalidation(stale.collect()));
    }

    /// Precedes the reply to an open that makes the kernel drop the file's pages.
    pub(crate) async fn before_dropping_open(&self, ino: u64) {
        let stale = Stale::Inode(ino);
        if !self.locked.blocks(&stale) {
            return;
        }
        // The pages already count as current. One fence suffices: overlapping opens would otherwise renew it for ever.
        let _fence = self
            .inodes
            .peek(ino)
            .filter(|file| file.unfinished_invalidations().is_empty())
            .map(|file| file.data().end.lock().distrust_pages());
        self.await_unlocked(&stale).await;
    }

    /// Starts the invalidation of a group that has a locked page. The task returns false after a panic.
    pub(super) fn spawn_blocked(
        self: &Arc<Self>,
        group: Vec<Stale>,
    ) -> tokio::task::JoinHandle<bool> {
        if let Ok(permit) = self.blocked.clone().try_acquire_owned() {
            return self.notify(vec![group], Some(permit));
        }
        let files = group
            .iter()
            .filter_map(|it| self.inodes.peek(it.pages()?.0));
        let (this, files) = (self.clone(), Vec::from_iter(files));
        files.iter().for_each(|it| self.invalidate_attributes(it));
        self.runtime.spawn(async move {
            for stale in &group {
                this.await_unlocked(stale).await;
            }
            for file in &files {
                this.before_invalidation(file).await;
            }
            this.notify(vec![group], None).await.unwrap_or(false)
        })
    }
}
