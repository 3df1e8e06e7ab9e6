//! The state of a replica's blocks on disk, for `ozone admin fsck`.

use std::collections::BTreeSet;

use ozone_proto::fsck::BlockState;
use ozone_proto::ranges::to_bounds;

use super::Container;
use crate::chunk::Chunk;
use crate::error::OpResult;

impl Container {
    /// Compares the row of a block with the length of its file. Reads no data, and changes nothing.
    pub fn block_state(&self, local: i64) -> OpResult<BlockState> {
        let (row, gap) = {
            let _rows_guard = self.rows_lock.lock();
            (self.block(local)?, self.missing_from(local))
        };
        let Some(row) = row else {
            return Ok(BlockState {
                fault: Some("the block is not committed".to_owned()),
                ..BlockState::default()
            });
        };
        let of_file = match self.layout.stored_len(local) {
            Ok(Some(len)) => (len, format!("the block file ends at {len}")),
            Ok(None) => (0, "the block file is missing".to_owned()),
            Err(error) => (0, self.io_failed("stat block in", &error).message),
        };
        let of_gap = gap.map(|from| match self.damage.lock().get(&local) {
            Some(reason) => (from, format!("damaged from offset {from}: {reason}")),
            None => (from, format!("the bytes from offset {from} are missing")),
        });
        let faults = of_gap.into_iter().chain([of_file]);
        let (intact, fault) = faults
            .filter(|(from, _)| *from < row.size)
            .min_by_key(|(from, _)| *from)
            .unzip();
        Ok(BlockState {
            committed: row.size,
            bcsid: row.bcsid,
            intact: intact.unwrap_or(row.size),
            fault,
            trimmed: row.trimmed,
            dead: if row.trimmed > 0 {
                to_bounds(&self.dead_ranges(local, 0..row.size)?)
            } else {
                Vec::new()
            },
            ..BlockState::default()
        })
    }

    /// Returns the committed chunks that overlap `[from, to)`, except those that await repair.
    pub fn present_chunks(&self, local: i64, from: u64, to: u64) -> OpResult<Vec<Chunk>> {
        let _rows_guard = self.rows_lock.lock();
        let gap = self.missing_from(local).unwrap_or(u64::MAX);
        let mut chunks = self.db().chunks(self.id, local, from, to)?;
        chunks.retain(|chunk| chunk.end() <= gap);
        Ok(chunks)
    }

    /// Returns the first `limit` local ids from `start` on that have a row or a file.
    pub fn stored_blocks(&self, start: i64, limit: usize) -> OpResult<Vec<i64>> {
        let files = self.layout.list_blocks();
        let files = files.map_err(|error| self.io_failed("list blocks in", &error))?;
        let rows = self.blocks(start, limit)?.into_iter();
        let all: BTreeSet<_> = rows.map(|(local, _)| local).chain(files).collect();
        Ok(all.range(start..).take(limit).copied().collect())
    }
}
