//! Frees dead ranges of a block: first the rows record its dead windows durably, then the file gets holes.
//!
//! SCM repeats a trim until both steps have succeeded. A window never comes back to life, so a replica may also adopt
//! the dead windows of another (docs/design/snapshots.md).

use std::io;
use std::ops::Range;

use ozone_disk::DiskFile;

use super::Container;
use crate::chunk::{Chunk, dead_ranges};
use crate::error::OpResult;
use crate::rows::Change;

impl Container {
    /// Frees the committed windows that lie wholly inside one of the ascending, disjoint `ranges`, and returns the
    /// newly freed bytes. Idempotent. `transaction` is 0 for ranges from another replica.
    pub fn trim_block(&self, transaction: i64, local: i64, ranges: &[Range<u64>]) -> OpResult<u64> {
        let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else {
            return Ok(0);
        };
        let _removal_guard = self.begin_removal()?;
        if self.block(local)?.is_none() {
            return Ok(0);
        }
        let failed = |error: io::Error| self.io_failed("open block in", &error);
        let file = self.layout.modify_block(local).map_err(failed)?;
        let (chunks, freed) =
            self.record_dead(transaction, local, first.start..last.end, ranges)?;
        self.db().sync()?;
        if let Some(file) = file {
            self.punch_holes(&*file, &chunks)?;
            file.sync_data().map_err(|error| self.sync_failed(&error))?;
        }
        Ok(freed)
    }

    /// Returns the chunks that overlap `span`, and the newly dead bytes.
    fn record_dead(
        &self,
        transaction: i64,
        local: i64,
        span: Range<u64>,
        ranges: &[Range<u64>],
    ) -> OpResult<(Vec<Chunk>, u64)> {
        let _rows_guard = self.rows_lock.lock();
        let Some(mut row) = self.block(local)? else {
            return Ok((Vec::new(), 0));
        };
        let mut chunks = self.db().chunks(self.id, local, span.start, span.end)?;
        let (mut change, mut freed) = (Change::new(self.id), 0);
        for chunk in &mut chunks {
            let bytes = chunk.trim(ranges);
            if bytes > 0 {
                change.put_chunk(local, chunk);
                freed += bytes;
            }
        }
        row.trimmed += freed;
        change.put_block(local, &row);
        let mut next = self.counters();
        next.bytes = next.bytes.saturating_sub(freed);
        next.trimmed += freed;
        next.delete_tx = next.delete_tx.max(u64::try_from(transaction).unwrap_or(0));
        change.counters(&next);
        self.db().write(change, false)?;
        *self.counters.lock() = next;
        Ok((chunks, freed))
    }

    /// Frees the space of the dead windows of `chunks`.
    pub(super) fn punch_holes(&self, file: &dyn DiskFile, chunks: &[Chunk]) -> OpResult<()> {
        let holes = dead_ranges(chunks);
        match holes
            .iter()
            .try_for_each(|hole| file.punch_hole(hole.start, hole.end - hole.start))
        {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                tracing::warn!(dir = %self.dir.display(), "the filesystem cannot punch holes: only whole blocks are freed");
                Ok(())
            }
            done => done.map_err(|error| self.io_failed("punch holes in", &error)),
        }
    }

    /// Returns the dead ranges of the chunks that overlap `range`.
    pub fn dead_ranges(&self, local: i64, range: Range<u64>) -> OpResult<Vec<Range<u64>>> {
        Ok(dead_ranges(&self.db().chunks(
            self.id,
            local,
            range.start,
            range.end,
        )?))
    }
}
