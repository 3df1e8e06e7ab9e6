//! Orders the parts of an asynchronous append.
//!
//! The kernel sends them all at once (tests/upstream/fuse-splits-an-append.sh), and different threads read them. The mount chooses
//! the offset of an append itself. So a part that begins beyond the end waits, and one that was overtaken nevertheless fails.

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::cache::inode::Inode;
use crate::errno::Result;

/// Deadline, in polls, for the arrival of the preceding part. None comes if the kernel has missed a truncation.
const MAX_POLLS: u32 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// One request of an append.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Part {
    /// The kernel numbers its requests in order.
    pub(crate) request: u64,
    /// The offset that the kernel assumes.
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

impl Part {
    fn precedes(self, other: Self) -> bool {
        self.request < other.request && self.offset < other.offset
    }
}

/// Holds back the other appends to a file.
pub(crate) type AppendTurn = OwnedMutexGuard<Part>;

impl Inode {
    fn last_append(&self) -> Arc<Mutex<Part>> {
        self.data().last_append.get_or_init(Arc::default).clone()
    }

    /// A busy appender keeps the kernel from taking the size after another host's truncation, but continues its `last` part.
    fn is_early(&self, part: Part, last: Part) -> bool {
        part.offset != last.offset.saturating_add(last.length.into())
            && part.offset > self.likely_kernel_size()
            && part.offset > self.attr().size
    }

    /// Returns `None` if the part needs [`Self::append_turn`].
    pub(crate) fn try_append_turn(&self, part: Part) -> Option<AppendTurn> {
        let mut last = self.last_append().try_lock_owned().ok()?;
        if part.precedes(*last) || self.is_early(part, *last) {
            return None;
        }
        *last = part;
        Some(last)
    }

    /// Waits for the earlier parts. Fails with EIO if a later one was appended.
    pub(crate) async fn append_turn(&self, part: Part) -> Result<AppendTurn> {
        let (mut polls, mut seen) = (0, Part::default());
        loop {
            let mut last = self.last_append().lock_owned().await;
            if part.precedes(*last) {
                tracing::error!(
                    inode = self.id,
                    "the parts of an asynchronous append are out of order: append at most 512 KiB at a time"
                );
                return Err(Errno::EIO.into());
            }
            polls = if seen == *last { polls + 1 } else { 0 };
            if polls > MAX_POLLS || !self.is_early(part, *last) {
                *last = part;
                return Ok(last);
            }
            seen = *last;
            drop(last);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
