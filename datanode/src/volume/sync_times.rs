//! Measures how long a disk needs to make block data durable, so that the doctor can name a slow one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::latency::Latency;
use parking_lot::Mutex;

/// A busy hard disk writes this fast. The time for the bytes does not count, so a large block shows no slow disk.
const BYTES_PER_MS: u64 = 20_000;

pub(crate) struct SyncTimes {
    clock: Arc<dyn Clock>,
    latency: Mutex<Latency>,
}

impl SyncTimes {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            latency: Mutex::default(),
        }
    }

    /// Runs `sync`, which makes `bytes` durable.
    pub(crate) fn measure(
        &self,
        bytes: u64,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let due = self.clock.monotonic() + Duration::from_millis(bytes / BYTES_PER_MS);
        sync()?;
        // Without new bytes, the call may not have reached the disk.
        if bytes > 0 {
            let now = self.clock.monotonic();
            self.latency.lock().record(now, now.saturating_sub(due));
        }
        Ok(())
    }

    /// Returns the median time of the recent fsyncs.
    pub(crate) fn typical(&self) -> Duration {
        self.latency.lock().typical()
    }

    pub(crate) fn sustained(&self) -> Option<Duration> {
        self.latency.lock().sustained(self.clock.monotonic())
    }
}
