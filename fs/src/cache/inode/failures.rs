//! Write-back errors: changes that were lost after their system call succeeded.
//!
//! fsync and close report an error once to each handle that was open at the time. Handles opened later see the error
//! only if it has not been reported yet. After an eviction, only their fsync sees it.

use std::sync::atomic::{AtomicU64, Ordering};

use nix::errno::Errno;
use prost::Message;

use crate::errno::{FsError, Result};

/// The write-back errors of one inode.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    count: u64,
    /// The value of `count` at the last report.
    reported: u64,
    /// The value of `count` at the last eviction, or at the last release after a loss of stores.
    pub(super) at_eviction: u64,
    /// So many of the last evictions were crashes of a server, which leave the session and its locks.
    pub(super) crashes: u32,
    last: Option<FsError>,
}

/// The record of [`Failures`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct FailuresRecord {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(uint64, tag = "2")]
    reported: u64,
    #[prost(uint64, tag = "3")]
    at_eviction: u64,
    /// That of the last error, or 0.
    #[prost(int32, tag = "4")]
    errno: i32,
    #[prost(uint32, tag = "5")]
    pub(super) evictions: u32,
    #[prost(uint32, tag = "6")]
    crashes: u32,
}

impl Failures {
    pub(super) fn to_record(&self, evictions: u32) -> FailuresRecord {
        FailuresRecord {
            count: self.count,
            reported: self.reported,
            at_eviction: self.at_eviction,
            errno: self.last.as_ref().map_or(0, FsError::errno),
            evictions,
            crashes: self.crashes,
        }
    }

    pub(super) fn from_record(record: &FailuresRecord) -> Self {
        Self {
            count: record.count,
            reported: record.reported,
            at_eviction: record.at_eviction,
            crashes: record.crashes,
            last: (record.errno != 0).then(|| Errno::from_raw(record.errno).into()),
        }
    }

    pub(crate) fn add(&mut self, error: FsError) {
        self.count += 1;
        self.last = Some(error);
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the number of errors that a newly opened handle skips.
    pub(crate) fn reported(&self) -> u64 {
        self.reported
    }

    /// Counts the first `count` errors as reported.
    pub(super) fn dismiss(&mut self, count: u64) {
        self.reported = self.reported.max(count);
    }

    /// Returns the last error if the handle's counter `seen` is behind, without marking the error as reported.
    pub(crate) fn unreported(&self, seen: &AtomicU64) -> Option<FsError> {
        let unreported = seen.load(Ordering::Acquire) < self.count;
        unreported.then(|| self.last.clone()).flatten()
    }

    /// Fails with the last error if the handle's counter `seen` is behind, and advances the counter.
    pub(crate) fn report(&mut self, seen: &AtomicU64) -> Result<()> {
        if seen.swap(self.count, Ordering::AcqRel) >= self.count {
            return Ok(());
        }
        self.reported = self.count;
        self.last.clone().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::*;

    #[test]
    fn a_failure_is_reported_once_to_each_handle() {
        let mut failures = Failures::default();
        let handles = [failures.reported(), failures.reported()].map(AtomicU64::new);
        failures.add(Errno::EIO.into());
        failures.add(Errno::EEXIST.into());
        for seen in &handles {
            assert!(failures.report(seen).unwrap_err().is(Errno::EEXIST));
            assert!(failures.report(seen).is_ok());
        }
        failures.add(Errno::EIO.into());
        assert!(failures.report(&handles[0]).unwrap_err().is(Errno::EIO));
    }

    #[test]
    fn a_new_handle_sees_only_unreported_failures() {
        let mut failures = Failures::default();
        failures.add(Errno::EIO.into());
        let later = AtomicU64::new(failures.reported());
        // Peeking does not count as a report.
        assert!(
            failures
                .unreported(&later)
                .is_some_and(|e| e.is(Errno::EIO))
        );
        assert!(failures.report(&later).unwrap_err().is(Errno::EIO));
        assert!(failures.unreported(&later).is_none());
        let latest = AtomicU64::new(failures.reported());
        assert!(failures.report(&latest).is_ok());
    }
}
