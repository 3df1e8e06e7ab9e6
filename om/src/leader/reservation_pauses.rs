//! The buckets in which mounts get no quota reserved, because a command is about to change their limits or scopes.

use std::collections::HashMap;

use parking_lot::Mutex;

/// The number of pauses, by bucket id.
#[derive(Default)]
pub(crate) struct ReservationPauses(Mutex<HashMap<u64, usize>>);

/// Ends when it is dropped.
pub(crate) struct ReservationPause<'a> {
    pauses: &'a ReservationPauses,
    bucket: u64,
}

impl ReservationPauses {
    pub(crate) fn begin(&self, bucket: u64) -> ReservationPause<'_> {
        *self.0.lock().entry(bucket).or_default() += 1;
        ReservationPause {
            pauses: self,
            bucket,
        }
    }

    pub(crate) fn is_paused(&self, bucket: u64) -> bool {
        self.0.lock().contains_key(&bucket)
    }
}

impl Drop for ReservationPause<'_> {
    fn drop(&mut self) {
        let mut pauses = self.pauses.0.lock();
        if let Some(count @ 2..) = pauses.remove(&self.bucket) {
            pauses.insert(self.bucket, count - 1);
        }
    }
}
