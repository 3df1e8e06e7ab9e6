//! The untyped reads below a [`Table`](crate::Table).

use std::sync::Arc;

use crate::{Db, KeyRange, KvError, Overlay, ReadView, Row, Snapshot, TableSpec, key_after};

/// Anything that a [`Table`](crate::Table) reads from: a database, or a filter or copy of one with its own errors.
///
/// Only code that treats all tables alike calls these methods.
pub trait RowSource {
    type Error: From<KvError>;

    /// Returns the value of `key`.
    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Returns up to `limit` rows whose keys start with `prefix` and are greater than `after`, in key order.
    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Self::Error>;

    /// Returns up to `limit` rows whose keys start with `prefix` and are at most `at`, in descending order.
    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, Self::Error>;
}

macro_rules! read_from_view {
    () => {
        type Error = KvError;

        fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            self.get(table.name, key)
        }

        fn scan_raw(
            &self,
            table: TableSpec,
            prefix: &[u8],
            after: Option<&[u8]>,
            limit: usize,
        ) -> Result<Vec<Row>, KvError> {
            let from = after.map(key_after).unwrap_or_default();
            self.scan(table.name, prefix, &from, limit)
        }

        fn scan_back_raw(
            &self,
            table: TableSpec,
            prefix: &[u8],
            at: &[u8],
            limit: usize,
        ) -> Result<Vec<Row>, KvError> {
            let range = KeyRange::prefix(prefix).before(&key_after(at));
            self.scan_range(table.name, &range, true, limit)
        }
    };
}

impl RowSource for Db {
    read_from_view!();
}

impl RowSource for Snapshot<'_> {
    read_from_view!();
}

impl<V: ReadView> RowSource for Overlay<V> {
    read_from_view!();
}

macro_rules! read_through {
    ($pointer:ty) => {
        impl<S: RowSource + ?Sized> RowSource for $pointer {
            type Error = S::Error;

            fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>, S::Error> {
                (**self).get_raw(table, key)
            }

            fn scan_raw(
                &self,
                table: TableSpec,
                prefix: &[u8],
                after: Option<&[u8]>,
                limit: usize,
            ) -> Result<Vec<Row>, S::Error> {
                (**self).scan_raw(table, prefix, after, limit)
            }

            fn scan_back_raw(
                &self,
                table: TableSpec,
                prefix: &[u8],
                at: &[u8],
                limit: usize,
            ) -> Result<Vec<Row>, S::Error> {
                (**self).scan_back_raw(table, prefix, at, limit)
            }
        }
    };
}

read_through!(&S);
read_through!(Arc<S>);
