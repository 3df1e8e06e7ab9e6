//! The read interface of databases, snapshots and overlays.

use std::sync::Arc;

use crate::error::KvError;
use crate::range::{KeyRange, key_after};

/// Key and value.
pub type Row = (Vec<u8>, Vec<u8>);

/// A source of rows: the live database or a point-in-time view.
pub trait ReadView: Send + Sync {
    fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, KvError>;

    /// Returns up to `limit` rows of `range` in key order, descending if `reverse`. Fewer than `limit` rows means that
    /// the range is exhausted.
    fn scan_range(
        &self,
        table: &'static str,
        range: &KeyRange,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<Row>, KvError>;

    /// Returns the values of `keys`, in the same order.
    fn multi_get(
        &self,
        table: &'static str,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        keys.iter().map(|key| self.get(table, key)).collect()
    }

    /// Returns up to `limit` rows with `prefix` in key order, beginning at `from`. An empty `from` begins at the first
    /// row.
    fn scan(
        &self,
        table: &'static str,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, KvError> {
        self.scan_range(table, &KeyRange::prefix(prefix).from(from), false, limit)
    }

    /// Returns the row with the greatest key that starts with `prefix` and is at most `at`.
    fn last_at_or_below(
        &self,
        table: &'static str,
        prefix: &[u8],
        at: &[u8],
    ) -> Result<Option<Row>, KvError> {
        let range = KeyRange::prefix(prefix).before(&key_after(at));
        Ok(self.scan_range(table, &range, true, 1)?.pop())
    }

    /// Whether any key starts with `prefix`.
    fn any(&self, table: &'static str, prefix: &[u8]) -> Result<bool, KvError> {
        Ok(!self.scan(table, prefix, b"", 1)?.is_empty())
    }
}

macro_rules! read_through {
    ($($pointer:ty),*) => {$(
        impl<V: ReadView + ?Sized> ReadView for $pointer {
            fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
                (**self).get(table, key)
            }

            fn scan_range(
                &self,
                table: &'static str,
                range: &KeyRange,
                reverse: bool,
                limit: usize,
            ) -> Result<Vec<Row>, KvError> {
                (**self).scan_range(table, range, reverse, limit)
            }

            fn multi_get(
                &self,
                table: &'static str,
                keys: &[Vec<u8>],
            ) -> Result<Vec<Option<Vec<u8>>>, KvError> {
                (**self).multi_get(table, keys)
            }
        }
    )*};
}

read_through!(&V, Arc<V>, Box<V>);
