//! Tables in memory, for the unit tests of this crate and of `ozone-om`.

use std::collections::BTreeMap;

#[cfg(test)]
use ozone_kv::{Batch, Op};
use ozone_kv::{Row, RowSource, TableSpec};

use super::rows::Rows;
use crate::error::{OmError, Result};

#[derive(Default)]
pub struct MemoryRows(pub BTreeMap<(&'static str, Vec<u8>), Vec<u8>>);

impl MemoryRows {
    #[cfg(test)]
    pub(crate) fn write(&mut self, changes: Batch) {
        for change in changes {
            match change {
                Op::Put { table, key, value } => self.0.insert((table, key), value),
                Op::Delete { table, key } => self.0.remove(&(table, key)),
                Op::DeleteRange { .. } => panic!("expected deletions of single rows"),
            };
        }
    }

    #[cfg(test)]
    pub(crate) fn rows(&self) -> usize {
        self.0.len()
    }
}

impl RowSource for MemoryRows {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(&(table.name, key.to_vec())).cloned())
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        let in_table = self.0.iter().filter(|((of, _), _)| *of == table.name);
        let rows = in_table.map(|((_, key), value)| (key.clone(), value.clone()));
        let wanted = rows.filter(|(key, _)| {
            key.starts_with(prefix) && after.is_none_or(|after| key.as_slice() > after)
        });
        Ok(wanted.take(limit).collect())
    }

    fn scan_back_raw(&self, _: TableSpec, _: &[u8], _: &[u8], _: usize) -> Result<Vec<Row>> {
        Err(OmError::Storage("expected a forward scan".into()))
    }
}

impl Rows for MemoryRows {}
