//! The end of a file in the kernel's page cache, which may be padded with zeros.

use std::time::Duration;

use tokio_util::sync::{CancellationToken, DropGuard};

/// Assumption: a request that arrives this long after an invalidation was made after it.
pub(crate) const MAX_QUEUE_DELAY: Duration = Duration::from_secs(1);

/// A size of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SeenSize {
    pub(crate) bytes: u64,
    /// When another client last resized the file. In between, the kernel may have had a smaller size.
    pub(super) resized: Option<Duration>,
}

/// Counts the calls that may fill pages of a file.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fills {
    /// Starts and ends of reads.
    pub(crate) reads: u64,
    pub(super) writes: u64,
}

/// The end of one file in the kernel's page cache. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct EndOfFile {
    /// Where the padding of the last short reply begins, and when its request arrived.
    pub(crate) padding: Option<(u64, Duration)>,
    /// When a read for the page cache last began or ended, unless all pages were dropped since.
    pub(crate) last_read: Option<Duration>,
    pub(super) fills: Fills,
    /// Their count at the start of the last finished invalidation of all pages.
    dropped_fills: Option<Fills>,
    /// Requests that arrive before this time may be older than an invalidation.
    pub(crate) suspect_until: Duration,
    /// No invalidation begins before this time.
    pub(crate) held_until: Duration,
    /// The size before the last truncation on this mount, and when that was answered: `Duration::MAX` until then.
    pub(crate) truncation: Option<(u64, Duration)>,
    /// Whether the pages were ever invalidated, as they are when another client writes.
    pub(crate) was_invalidated: bool,
    /// The size to which the mount has last raised the kernel's.
    pub(crate) raised: Option<SeenSize>,
    /// The invalidations of pages that continue in the background.
    unfinished: Vec<CancellationToken>,
    /// Set while an invalidation is past its deadline: whether another must follow it.
    stuck: Option<bool>,
}

impl EndOfFile {
    /// Records that an invalidation has missed its deadline. If it is the first, returns true, and the caller must
    /// afterwards invalidate the pages for as long as [`Self::take_deferred`] returns true.
    pub(crate) fn mark_stuck(&mut self) -> bool {
        let is_first = self.stuck.is_none();
        self.stuck.get_or_insert(false);
        is_first
    }

    /// Leaves an invalidation of all pages to a stuck one, if there is one. It would block a thread at the same page.
    pub(crate) fn defer_invalidation(&mut self) -> bool {
        self.stuck = self.stuck.map(|_| true);
        self.stuck.is_some()
    }

    /// Returns whether an invalidation was deferred. If none was, the file is no longer stuck.
    pub(crate) fn take_deferred(&mut self) -> bool {
        self.stuck = (self.stuck == Some(true)).then_some(false);
        self.stuck.is_some()
    }

    /// Marks the pages as possibly stale, until the result is dropped.
    pub(crate) fn distrust_pages(&mut self) -> DropGuard {
        let running = CancellationToken::new();
        self.unfinished.retain(|it| !it.is_cancelled());
        self.unfinished.push(running.clone());
        running.drop_guard()
    }

    /// Returns the ends of the results of [`Self::distrust_pages`] that still exist.
    pub(crate) fn unfinished_invalidations(&mut self) -> Vec<CancellationToken> {
        self.unfinished.retain(|it| !it.is_cancelled());
        self.unfinished.clone()
    }

    /// Called when the last handle is released. The next open drops the pages if the file has changed.
    pub(crate) fn clear_padding(&mut self) {
        self.padding = None;
    }

    /// Records the end of an invalidation of all pages that started at `began`.
    pub(crate) fn pages_dropped(&mut self, began: Duration) {
        self.padding.take_if(|(_, arrived)| *arrived <= began);
        self.last_read.take_if(|read| *read < began);
    }

    /// Like [`Self::pages_dropped`], for an invalidation that a notice has caused, at the count `fills`.
    pub(crate) fn fills_dropped(&mut self, began: Duration, fills: Fills) {
        self.pages_dropped(began);
        // Until that is set, no notice may be skipped.
        if self.was_invalidated {
            self.dropped_fills = self.dropped_fills.max(Some(fills));
        }
    }

    pub(super) fn has_no_pages(&self) -> bool {
        self.dropped_fills == Some(self.fills)
    }

    pub(super) fn note_read(&mut self, now: Duration) {
        self.fills.reads += 1;
        self.last_read = Some(now);
    }

    /// Whether a read may have filled a page after the kernel made a request that arrived at `arrived`.
    pub(crate) fn was_read_around(&self, arrived: Duration) -> bool {
        self.last_read
            .is_some_and(|read| arrived < read + MAX_QUEUE_DELAY)
    }
}
