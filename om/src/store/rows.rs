//! One read interface for the live database, a batch that is being applied, and a checkpoint. All read-only code uses
//! [`Rows`].

use prost::Message;

use crate::error::{OmError, Result};
use crate::tables::Table;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// A source of rows.
pub trait Rows {
    /// The value of `key`.
    fn get_raw(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>>;

    /// Rows whose key starts with `prefix` and is greater than `after` (if given), in key order, at
    /// most `limit`.
    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>>;

    /// Up to `limit` rows whose key starts with `prefix` and is at most `at`, in descending order.
    fn scan_back(&self, table: Table, prefix: &[u8], at: &[u8], limit: usize) -> Result<Vec<Row>>;

    /// Returns the index of the snapshot that these rows belong to, or 0 for the live database.
    fn snapshot(&self) -> u64 {
        0
    }

    /// The row of `key`, decoded.
    fn get<M: Message + Default>(&self, table: Table, key: &[u8]) -> Result<Option<M>>
    where
        Self: Sized,
    {
        self.get_raw(table, key)?
            .map(|bytes| decode(table, &bytes))
            .transpose()
    }

    /// Whether any key starts with `prefix`.
    fn any(&self, table: Table, prefix: &[u8]) -> Result<bool> {
        Ok(!self.scan(table, prefix, None, 1)?.is_empty())
    }
}

impl<R: Rows + ?Sized> Rows for &R {
    fn get_raw(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        (**self).get_raw(table, key)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        (**self).scan(table, prefix, after, limit)
    }

    fn scan_back(&self, table: Table, prefix: &[u8], at: &[u8], limit: usize) -> Result<Vec<Row>> {
        (**self).scan_back(table, prefix, at, limit)
    }

    fn snapshot(&self) -> u64 {
        (**self).snapshot()
    }
}

/// Decodes a row. The error names the table.
pub fn decode<M: Message + Default>(table: Table, bytes: &[u8]) -> Result<M> {
    M::decode(bytes).map_err(|e| OmError::Storage(format!("{}: undecodable row: {e}", table.0)))
}
