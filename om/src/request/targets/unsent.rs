//! Shows a read the sizes and times that stalled files will have (docs/design/caching.md).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use ozone_kv::{Row, RowSource, TableSpec};
use ozone_proto::namespace::{InodeKind, InodeRow};
use prost::Message;

use crate::error::{OmError, Result};
use crate::leader::grants::UnsentWrites;
use crate::store::rows::Rows;
use crate::tables;

/// Passes reads on, and adds unsent writes to the rows of their files. Such a row lacks their extents, so it is only
/// for replies from which no client reads content.
pub(crate) struct WithUnsent<'a> {
    rows: &'a dyn Rows,
    unsent: &'a [Arc<UnsentWrites>],
    /// The indexes of those that have met their row.
    applied: RefCell<BTreeSet<usize>>,
}

impl<'a> WithUnsent<'a> {
    pub(crate) fn new(rows: &'a dyn Rows, unsent: &'a [Arc<UnsentWrites>]) -> Self {
        Self {
            rows,
            unsent,
            applied: RefCell::default(),
        }
    }

    /// Returns the writes that have met no row in the state that their holder knows.
    pub(crate) fn unapplied(&self) -> Vec<Arc<UnsentWrites>> {
        let (applied, all) = (self.applied.borrow(), self.unsent.iter().enumerate());
        let others = all.filter(|(index, _)| !applied.contains(index));
        others.map(|(_, writes)| writes.clone()).collect()
    }

    fn patch(&self, table: TableSpec, value: &mut Vec<u8>) -> Result<()> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        if table == tables::ORPHAN.spec() {
            let mut orphan = tables::ORPHAN.decode_value(value)?;
            if orphan.inode.as_mut().is_some_and(|row| self.apply(row)) {
                *value = orphan.encode_to_vec();
            }
        } else if [
            tables::FILE.spec(),
            tables::INODE.spec(),
            tables::KEY.spec(),
        ]
        .contains(&table)
        {
            let mut row = tables::FILE.decode_value(value)?;
            if self.apply(&mut row) {
                *value = row.encode_to_vec();
            }
        }
        Ok(())
    }

    /// Returns whether some writes belong to the row.
    fn apply(&self, row: &mut InodeRow) -> bool {
        let mut is_changed = false;
        for (index, writes) in self.unsent.iter().enumerate() {
            let known = (writes.file.object_id, writes.file.update_id);
            if row.kind() == InodeKind::File && (row.object_id, row.update_id) == known {
                add(row, writes);
                self.applied.borrow_mut().insert(index);
                is_changed = true;
            }
        }
        is_changed
    }

    fn patch_all(&self, table: TableSpec, mut found: Vec<Row>) -> Result<Vec<Row>> {
        for (_, value) in &mut found {
            self.patch(table, value)?;
        }
        Ok(found)
    }
}

fn add(row: &mut InodeRow, writes: &UnsentWrites) {
    let file = &writes.file;
    row.size = row.size.max(file.end);
    let allocated = row.allocated.saturating_add(file.bytes);
    row.allocated = allocated.min(row.size.max(row.allocated));
    (row.mtime_ns, row.ctime_ns) = (file.mtime_ns, row.ctime_ns.max(file.ctime_ns));
    (row.arrival_ms, row.kept_date_ms) = (row.arrival_ms.max(writes.arrival_ms), 0);
    // No commit has this version, so the ETag differs from that of the old content.
    row.data_version = row.data_version.wrapping_add(file.ctime_ns);
}

impl RowSource for WithUnsent<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut found = self.rows.get_raw(table, key)?;
        if let Some(value) = &mut found {
            self.patch(table, value)?;
        }
        Ok(found)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.patch_all(table, self.rows.scan_raw(table, prefix, after, limit)?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.patch_all(table, self.rows.scan_back_raw(table, prefix, at, limit)?)
    }
}

impl Rows for WithUnsent<'_> {
    fn check_may_block(&self) -> Result<()> {
        self.rows.check_may_block()
    }
}
