//! Bounds the keys with a session policy that one subject of an issuer obtains, because each new policy makes a row.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

const MAX_PER_HOUR: u32 = 1000;

/// The current hour of monotonic time, and the keys of each subject in it.
#[derive(Default)]
pub(crate) struct NarrowedKeys(Mutex<(u64, HashMap<Bytes, u32>)>);

impl NarrowedKeys {
    /// Counts a key, unless the subject has reached the limit.
    pub(crate) fn admit(&self, subject: &Bytes, now: Duration) -> bool {
        let (hour, mut counts) = (now.as_secs() / 3600, self.0.lock());
        if counts.0 != hour {
            *counts = (hour, HashMap::new());
        }
        let count = counts.1.entry(subject.clone()).or_default();
        *count = count.saturating_add(1);
        *count <= MAX_PER_HOUR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_binds_one_subject_for_one_hour() {
        let (keys, ann, now) = (NarrowedKeys::default(), Bytes::from("ann"), Duration::ZERO);
        assert!((0..MAX_PER_HOUR).all(|_| keys.admit(&ann, now)));
        assert!(!keys.admit(&ann, now));
        assert!(keys.admit(&Bytes::from("bo"), now));
        assert!(keys.admit(&ann, Duration::from_secs(3600)));
    }
}
