//! A paged scan for the rows of a table that have reached a given age.

use std::time::Duration;

use prost::Message;
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::leader::Leader;
use crate::store::rows::{Rows, decode};
use crate::tables::Table;

/// Rows per scan.
const PAGE: usize = 1000;

pub(super) struct ExpiredRows<'a, R> {
    leader: &'a Leader,
    table: Table,
    age: Duration,
    created_ms: fn(&R) -> i64,
    /// The scan resumes after this key; `None` at the end of the table.
    after: Option<Vec<u8>>,
}

impl<'a, R: Message + Default + 'static> ExpiredRows<'a, R> {
    /// Selects the rows that are at least `age` old. `created_ms` returns a row's creation time in ms since the epoch.
    pub(super) fn new(
        leader: &'a Leader,
        table: Table,
        age: Duration,
        created_ms: fn(&R) -> i64,
    ) -> Self {
        Self {
            leader,
            table,
            age,
            created_ms,
            after: Some(Vec::new()),
        }
    }

    /// Returns the keys of the next expired rows; `None` at the end, on shutdown, or if this OM no longer leads.
    pub(super) async fn next(&mut self, gate: &CancellationToken) -> Result<Option<Vec<Vec<u8>>>> {
        while !gate.is_cancelled() {
            let Some(after) = self.after.take() else {
                break;
            };
            let old = self.page(after).await?;
            if !old.is_empty() {
                return Ok(Some(old));
            }
        }
        Ok(None)
    }

    async fn page(&mut self, after: Vec<u8>) -> Result<Vec<Vec<u8>>> {
        let age = i64::try_from(self.age.as_millis()).unwrap_or(i64::MAX);
        let now = i64::try_from(self.leader.clock.wall_ms()).unwrap_or(i64::MAX);
        let oldest = now.saturating_sub(age);
        let (table, created_ms) = (self.table, self.created_ms);
        let scan = move |rows: &crate::store::Store| {
            let start = (!after.is_empty()).then_some(after.as_slice());
            let page = rows.scan(table, &[], start, PAGE)?;
            let last = page.last().filter(|_| page.len() == PAGE);
            let last = last.map(|(key, _)| key.clone());
            let mut old = Vec::new();
            for (key, value) in page {
                if created_ms(&decode(table, &value)?) <= oldest {
                    old.push(key);
                }
            }
            Ok((old, last))
        };
        let (old, last) = self.leader.read(scan).await?;
        self.after = last;
        Ok(old)
    }
}
