//! The in-memory state of a log: its bounds and a cache of recent entries.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::EntryPayload;

use crate::types::{Entry, LogId, Proposal, Vote};

/// Estimated memory use of a cached entry in bytes, excluding its command.
const ENTRY_OVERHEAD: usize = 128;

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) vote: Option<Vote>,
    /// Last purged entry. Its segment may still exist.
    pub(super) purged: Option<LogId>,
    /// The last entry, or `purged` when there is none.
    pub(super) last: Option<LogId>,
    /// The error that made the log unwritable.
    pub(super) failed: Option<String>,
    cache: VecDeque<Entry>,
    cache_bytes: usize,
}

fn cost(entry: &Entry) -> usize {
    ENTRY_OVERHEAD
        + match &entry.payload {
            EntryPayload::Normal(Proposal::Command(command)) => command.len(),
            _ => 0,
        }
}

impl State {
    pub(super) fn recovered(
        vote: Option<Vote>,
        purged: Option<LogId>,
        last: Option<LogId>,
    ) -> Self {
        Self {
            vote,
            purged,
            last,
            ..Self::default()
        }
    }

    /// Returns the index after the last entry.
    pub(super) fn next(&self) -> u64 {
        self.last.map_or(0, |id| id.index() + 1)
    }

    /// Returns the first readable index.
    pub(super) fn first(&self) -> u64 {
        self.purged.map_or(0, |id| id.index() + 1)
    }

    pub(super) fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.cache_bytes += cost(entry);
            self.last = Some(entry.log_id);
            self.cache.push_back(entry.clone());
        }
    }

    /// Drops the entries from `next` on. `last` is the entry before `next`.
    pub(super) fn truncate(&mut self, next: u64, last: Option<LogId>) {
        while self
            .cache
            .back()
            .is_some_and(|entry| entry.log_id.index() >= next)
        {
            self.drop_newest();
        }
        if next < self.next() {
            self.last = last.max(self.purged);
        }
    }

    fn drop_newest(&mut self) {
        if let Some(entry) = self.cache.pop_back() {
            self.cache_bytes -= cost(&entry);
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(entry) = self.cache.pop_front() {
            self.cache_bytes -= cost(&entry);
        }
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        self.purged = self.purged.max(Some(upto));
        self.last = self.last.max(self.purged);
        while self
            .cache
            .front()
            .is_some_and(|entry| entry.log_id.index() <= upto.index())
        {
            self.drop_oldest();
        }
    }

    /// Shrinks the cache towards `limit` bytes. Evicts only entries below `written`, which can be read from disk.
    pub(super) fn evict(&mut self, written: u64, limit: usize) {
        debug_assert_eq!(
            self.cache.is_empty(),
            self.cache_bytes == 0,
            "cache size accounting has drifted"
        );
        while self.cache_bytes > limit
            && self
                .cache
                .front()
                .is_some_and(|entry| entry.log_id.index() < written)
        {
            self.drop_oldest();
        }
    }

    /// Returns the first cached index, or the index after the last entry if the cache is empty.
    pub(super) fn cached_from(&self) -> u64 {
        self.cache
            .front()
            .map_or(self.next(), |entry| entry.log_id.index())
    }

    /// Returns the entries of `range`, which must be cached. Stops after the entry that exceeds `limit` bytes.
    pub(super) fn cached(&self, range: Range<u64>, limit: usize) -> Vec<Entry> {
        debug_assert!(
            self.cached_from() <= range.start && range.end <= self.next(),
            "{range:?} is not cached"
        );
        let at = |index: u64| usize::try_from(index - self.cached_from()).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let within = |entry: &&Entry| {
            let fits = bytes <= limit;
            bytes += cost(entry);
            fits
        };
        self.cache
            .range(at(range.start)..at(range.end))
            .take_while(within)
            .cloned()
            .collect()
    }
}
