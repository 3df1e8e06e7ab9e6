//! Detects that several users change files at the same time (docs/design/metadata.md).
//!
//! Two users meet when one queues a change behind an unanswered change of the other. Root makes a directory, and Ann then
//! unpacks into it: they meet once, and no call waits behind Ann. Bob floods the queue, and Ann saves a file: they meet before
//! her change and again after it. So only a second meeting within [`SHARED_PERIOD`] counts.

use std::time::Duration;

use ozone_admission::SHARED_PERIOD;

#[derive(Default)]
pub(super) struct Sharing {
    /// The uid and the sequence number of the last change that had a caller.
    last: (u32, u64),
    /// The ends of the periods after the last meeting, and after the last repeated one.
    met_until: Duration,
    shared_until: Duration,
}

impl Sharing {
    /// Records the change `number` of `uid`. The OM has answered the changes up to `settled`.
    pub(super) fn arrive(&mut self, uid: u32, number: u64, settled: u64, now: Duration) {
        let (last_uid, last_number) = std::mem::replace(&mut self.last, (uid, number));
        if last_uid != uid && last_number > settled {
            if now < self.met_until {
                self.shared_until = now + SHARED_PERIOD;
            }
            self.met_until = now + SHARED_PERIOD;
        }
    }

    pub(super) fn is_shared(&self, now: Duration) -> bool {
        now < self.shared_until
    }
}
