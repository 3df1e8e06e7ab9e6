//! Reads the change log between two trees. It has a sorted run for each snapshot that was taken in between, and a merge
//! of the runs yields each entry once.

use std::collections::BTreeMap;
use std::ops::Range;

use ozone_om_schema::{ChangeLogEntry, ChangeLogKey};
use ozone_proto::ids::BucketId;

use crate::error::Result;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of runs. Each costs every page two seeks.
const MAX_RUNS: usize = 4096;
/// Entries that all runs together read ahead.
const READ_AHEAD: usize = 256;

pub(super) struct MergedLog<'a> {
    rows: &'a dyn Rows,
    bucket: BucketId,
    runs: Vec<u64>,
    /// The entries that were read ahead, each with the runs that must continue after it.
    ahead: BTreeMap<ChangeLogEntry, Vec<u64>>,
    pub(super) rows_read: usize,
}

impl<'a> MergedLog<'a> {
    /// Selects the entries of the commands `indexes` that follow `after`. Returns `None` if the runs are too many.
    pub(super) fn open(
        rows: &'a dyn Rows,
        bucket: BucketId,
        indexes: Range<u64>,
        after: Option<&ChangeLogEntry>,
    ) -> Result<Option<Self>> {
        let (mut runs, mut next) = (Vec::new(), indexes.start);
        while let Some(key) = tables::CHANGE_LOG
            .scan_keys(rows, &ChangeLogKey::since(bucket, next), 1)?
            .pop_if(|key| key.index < indexes.end)
        {
            if runs.len() == MAX_RUNS {
                return Ok(None);
            }
            runs.push(key.index);
            next = key.index + 1;
        }
        let mut log = Self {
            rows,
            bucket,
            runs: runs.clone(),
            ahead: BTreeMap::new(),
            rows_read: 0,
        };
        for run in runs {
            log.read(run, after)?;
        }
        Ok(Some(log))
    }

    pub(super) fn peek(&self) -> Option<&ChangeLogEntry> {
        self.ahead.keys().next()
    }

    pub(super) fn advance(&mut self) -> Result<()> {
        if let Some((entry, runs)) = self.ahead.pop_first() {
            for run in runs {
                self.read(run, Some(&entry))?;
            }
        }
        Ok(())
    }

    pub(super) fn contains(&mut self, entry: ChangeLogEntry) -> Result<bool> {
        let mut key = ChangeLogKey::new(self.bucket, 0, entry);
        for run in &self.runs {
            key.index = *run;
            self.rows_read += 1;
            if tables::CHANGE_LOG.contains(self.rows, &key)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read(&mut self, run: u64, after: Option<&ChangeLogEntry>) -> Result<()> {
        let mut keys = ChangeLogKey::since(self.bucket, run);
        if let Some(entry) = after {
            keys.advance(&ChangeLogKey::new(self.bucket, run, entry.clone()));
        }
        let limit = READ_AHEAD.div_ceil(self.runs.len());
        let page = tables::CHANGE_LOG.scan_keys(self.rows, &keys, limit)?;
        for (count, key) in (1..).zip(page).take_while(|(_, key)| key.index == run) {
            // Later runs still change, and must not move the end of a page. A fold can move it, which only repeats entries.
            self.rows_read += 1;
            let continued = self.ahead.entry(key.entry).or_default();
            continued.extend((count == limit).then_some(run));
        }
        Ok(())
    }
}
