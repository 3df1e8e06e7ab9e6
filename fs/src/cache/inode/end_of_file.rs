//! The end of a file in the kernel's page cache, which may be padded with zeros.

use std::sync::Arc;
use std::time::Duration;

/// A request that arrives this long after an invalidation was made after it.
pub(crate) const MAX_QUEUE_DELAY: Duration = Duration::from_secs(1);

/// The end of one file in the kernel's page cache. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct EndOfFile {
    /// Where the padding of the last short reply begins, and when its request arrived.
    pub(crate) padding: Option<(u64, Duration)>,
    /// When a read for the page cache last began or ended, unless all pages were dropped since.
    pub(crate) last_read: Option<Duration>,
    /// Requests that arrive before this time may be older than an invalidation.
    pub(crate) suspect_until: Duration,
    /// No invalidation begins before this time.
    pub(crate) held_until: Duration,
    /// The size before the last truncation on this mount, and when that was answered: `Duration::MAX` until then.
    pub(crate) truncation: Option<(u64, Duration)>,
    /// Each invalidation that runs in the background holds a clone.
    pub(crate) background: Arc<()>,
}

impl EndOfFile {
    /// Called when the last handle is released. The next open drops the pages if the file has changed.
    pub(crate) fn clear_padding(&mut self) {
        self.padding = None;
    }

    /// Records the end of an invalidation of all pages that started at `began`.
    pub(crate) fn pages_dropped(&mut self, began: Duration) {
        self.padding.take_if(|(_, arrived)| *arrived <= began);
        self.last_read.take_if(|read| *read < began);
    }

    /// Whether a read may have filled a page after the kernel made a request that arrived at `arrived`.
    pub(crate) fn was_read_around(&self, arrived: Duration) -> bool {
        self.last_read
            .is_some_and(|read| arrived < read + MAX_QUEUE_DELAY)
    }
}
