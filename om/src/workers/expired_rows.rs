//! A paged scan for the rows of a table that have reached a given age.

use std::time::Duration;

use ozone_kv::{KeyCodec, Keys, Table, ValueCodec};
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::leader::Leader;

/// Rows per scan.
const PAGE: usize = 1000;

pub(super) struct ExpiredRows<'a, K, R> {
    leader: &'a Leader,
    table: Table<K, R>,
    age: Duration,
    created_ms: fn(&R) -> i64,
    /// The keys that are not scanned yet; `None` at the end of the table.
    rest: Option<Keys<K>>,
}

impl<'a, K: KeyCodec + Send + 'static, R: ValueCodec + 'static> ExpiredRows<'a, K, R> {
    /// Selects the rows that are at least `age` old. `created_ms` returns a row's creation time in ms since the epoch.
    pub(super) fn new(
        leader: &'a Leader,
        table: Table<K, R>,
        age: Duration,
        created_ms: fn(&R) -> i64,
    ) -> Self {
        Self {
            leader,
            table,
            age,
            created_ms,
            rest: Some(Keys::all()),
        }
    }

    /// Returns the keys of the next expired rows; `None` at the end, on shutdown, or while the clock is in doubt.
    pub(super) async fn next(&mut self, gate: &CancellationToken) -> Result<Option<Vec<K>>> {
        while !gate.is_cancelled() {
            let Some(keys) = self.rest.take() else {
                break;
            };
            let old = self.page(keys).await?;
            if !old.is_empty() {
                return Ok(Some(old));
            }
        }
        Ok(None)
    }

    async fn page(&mut self, keys: Keys<K>) -> Result<Vec<K>> {
        let Some(oldest) = self.leader.cutoff(self.age).await? else {
            return Ok(Vec::new());
        };
        let (table, created_ms) = (self.table, self.created_ms);
        let scan = move |rows: &crate::store::Store| {
            let page = table.scan(rows, &keys, PAGE)?;
            let rest = page.get(PAGE - 1).map(|(last, _)| keys.after(last));
            let old = page
                .into_iter()
                .filter(|(_, row)| created_ms(row) <= oldest);
            Ok((old.map(|(key, _)| key).collect(), rest))
        };
        let (old, rest) = self.leader.read(scan).await?;
        self.rest = rest;
        Ok(old)
    }
}
