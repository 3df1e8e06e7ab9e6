//! Merges the current keys of a bucket with their older versions and delete markers.

use std::collections::VecDeque;

use ozone_kv::{Encoded, KeyCodec, Keys, Table, ValueCodec};
use ozone_om_schema::{BucketKey, Counter, ObjectKey, VersionKey};
use ozone_proto::namespace::{DirRef, InodeRow};

use crate::error::Result;
use crate::state::namespace::cursor::before;
use crate::state::namespace::flat;
use crate::store::rows::Rows;
use crate::tables;

/// Most rows in one scan. The first scans are shorter, because a listing with a delimiter soon seeks again.
const MAX_SCAN: usize = 256;

/// A version or a delete marker.
pub struct Entry {
    pub key: Vec<u8>,
    pub row: InodeRow,
    /// Whether the key has no newer entry.
    pub is_latest: bool,
}

/// The entries of an object-store bucket, by key, and the newest first.
pub struct Entries<'a> {
    rows: &'a dyn Rows,
    root: DirRef,
    bucket: BucketKey,
    prefix: Vec<u8>,
    current: Scan<ObjectKey, InodeRow>,
    older: Scan<VersionKey, Counter>,
    /// The arguments of the last seek.
    start: (Vec<u8>, u64),
    /// The key of the last entry.
    previous: Vec<u8>,
}

impl<'a> Entries<'a> {
    /// Selects the keys that begin with `prefix`.
    pub fn new(rows: &'a dyn Rows, root: &DirRef, prefix: &[u8]) -> Result<Self> {
        let bucket = flat::bucket_key(rows, root)?;
        Ok(Self {
            rows,
            root: *root,
            prefix: prefix.to_vec(),
            current: Scan::new(bucket.objects(prefix)),
            older: Scan::new(VersionKey::with_prefix(root.bucket(), prefix)),
            bucket,
            start: Default::default(),
            previous: Vec::new(),
        })
    }

    /// Continues with the entries of `key` that are older than `before_ms`. The key need not exist.
    pub fn seek(&mut self, key: &[u8], before_ms: u64) {
        // No key has NUL, so such a position follows all entries of the key before it.
        let (key, before_ms) = match key.iter().position(|byte| *byte == 0) {
            Some(end) => (&key[..end], 0),
            None => (key, before_ms),
        };
        let begin = before(key).map(|name| self.bucket.object(&name));
        self.current = Scan::new(self.bucket.objects(&self.prefix).after(&begin));
        let begin = VersionKey::of(self.root.bucket(), key, before_ms);
        self.older =
            Scan::new(VersionKey::with_prefix(self.root.bucket(), &self.prefix).after(&begin));
        self.start = (key.to_vec(), before_ms);
        self.previous.clear();
    }

    /// Returns the next entry.
    pub fn take(&mut self) -> Result<Option<Entry>> {
        loop {
            let current = self.current.peek(tables::KEY, self.rows)?;
            let older = self.older.peek(tables::VERSION, self.rows)?;
            if older.is_some_and(|older| current.is_none_or(|it| &older.name.0[..] < it.name())) {
                return self.take_older();
            }
            let Some((key, value)) = self.current.page.pop_front() else {
                return Ok(None);
            };
            let (key, row) = (key.name().to_vec(), tables::KEY.decode(&value)?);
            self.previous.clone_from(&key);
            if key != self.start.0 || row.version_time_ms() < self.start.1 {
                return Ok(Some(Entry {
                    key,
                    row,
                    is_latest: true,
                }));
            }
        }
    }

    fn take_older(&mut self) -> Result<Option<Entry>> {
        let Some((index, value)) = self.older.page.pop_front() else {
            return Ok(None);
        };
        let key = index.name.0;
        let row = super::indexed(self.rows, &self.root, tables::VERSION.decode(&value)?)?;
        let mut is_latest = row.is_delete_marker() && key != self.previous;
        if is_latest && key == self.start.0 {
            let newest = super::newest_before(&self.rows, &self.root, &key, u64::MAX)?;
            is_latest = newest.is_some_and(|it| it.object_id == row.object_id);
        }
        self.previous.clone_from(&key);
        Ok(Some(Entry {
            key,
            row,
            is_latest,
        }))
    }
}

/// The prefetched rows of one table.
struct Scan<K, V> {
    rest: Keys<K>,
    page: VecDeque<(K, Encoded<V>)>,
    /// Rows of the next scan; 0 after the last one.
    size: usize,
}

impl<K: KeyCodec, V: ValueCodec> Scan<K, V> {
    fn new(rest: Keys<K>) -> Self {
        Self {
            rest,
            page: VecDeque::new(),
            size: 4,
        }
    }

    fn peek(&mut self, table: Table<K, V>, rows: &dyn Rows) -> Result<Option<&K>> {
        if self.page.is_empty() && self.size > 0 {
            self.page = table.scan_encoded(rows, &self.rest, self.size)?.into();
            self.size = match self.page.get(self.size - 1) {
                Some((last, _)) => {
                    self.rest.advance(last);
                    MAX_SCAN.min(4 * self.size)
                }
                None => 0,
            };
        }
        Ok(self.page.front().map(|(key, _)| key))
    }
}
