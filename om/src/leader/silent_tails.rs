//! The files whose tails could not be measured lately. Requests for their sizes do not wait for the pipeline again.

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_tables::FileId;
use parking_lot::Mutex;

/// How long a failure counts.
const MEMORY: Duration = Duration::from_secs(300);

/// The monotonic time of each file's last failure.
#[derive(Default)]
pub(crate) struct SilentTails(Mutex<BTreeMap<FileId, Duration>>);

impl SilentTails {
    pub(crate) fn record(&self, file: FileId, is_silent: bool, now: Duration) {
        let mut failures = self.0.lock();
        if is_silent {
            failures.insert(file, now);
        } else {
            failures.remove(&file);
        }
    }

    pub(crate) fn contains(&self, file: FileId) -> bool {
        self.0.lock().contains_key(&file)
    }

    pub(crate) fn prune(&self, now: Duration) {
        self.0.lock().retain(|_, failed| now < *failed + MEMORY);
    }
}
