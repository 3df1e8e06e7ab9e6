//! Transfer of commits between closed replicas, after their pipeline's log can no longer do it.
//!
//! A replica only gains rows. Their data counts as missing until it is fetched, and the sequence id rises last, so an
//! interrupted transfer leaves a replica that is still reported as stale.

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::{ImportBlock, ListCommitsResponse};
use prost::Message;

use super::repair::ANY_COMMIT;
use super::{Container, State};
use crate::chunk::Chunk;
use crate::error::{OpError, OpResult};
use crate::rows::{BlockRow, Change};

/// A page ends after this many examined blocks, or listed bytes.
const PAGE_BLOCKS: usize = 4096;
const PAGE_BYTES: usize = 1 << 20;

impl Container {
    /// Lists a page of the blocks that changed after commit `after`, from local id `start`. A unit lists all its
    /// blocks, without their chunks.
    pub fn commits_after(&self, after: u64, start: i64) -> OpResult<ListCommitsResponse> {
        self.check_closed()?;
        let mut page = ListCommitsResponse {
            bcsid: self.counters().bcsid,
            delete_transaction_id: self.counters().delete_tx,
            ..ListCommitsResponse::default()
        };
        let is_unit = self.unit().is_some();
        if page.bcsid <= after && !is_unit {
            return Ok(page);
        }
        let mut bytes = 0;
        for (index, (local, row)) in self.blocks(start, PAGE_BLOCKS + 1)?.into_iter().enumerate() {
            if index == PAGE_BLOCKS || bytes >= PAGE_BYTES {
                page.next = Some(local);
                break;
            }
            let block = match self.stripes(local)? {
                Some(stripes) => row.to_wire(local, &[], Some(stripes)),
                None if row.bcsid > after => row.to_wire(local, &self.chunks(local)?, None),
                None => continue,
            };
            bytes += block.encoded_len();
            page.blocks.push(block);
        }
        Ok(page)
    }

    /// Extends a block to the length that it has on another replica. Idempotent.
    pub fn merge_block(&self, block: &ImportBlock) -> OpResult<()> {
        let local = block.local_id;
        if local < 0 {
            return Err(OpError::malformed(format!("invalid block id {local}")));
        }
        let chunks = block.chunks.iter().map(Chunk::from_stored);
        let mut chunks = chunks.collect::<OpResult<Vec<_>>>()?;
        // This file has no holes yet. The fetch of the data, or SCM, brings the dead windows.
        chunks.iter_mut().for_each(|chunk| chunk.dead.clear());
        let _removal_guard = self.removal_lock.lock();
        let _rows_guard = self.rows_lock.lock();
        self.check_closed()?;
        if self.db().was_deleted(self.id, local)? {
            return Ok(());
        }
        let old = self.block(local)?;
        let (old_size, old_bcsid) = old.map_or((0, 0), |row| (row.size, row.bcsid));
        let row = BlockRow {
            size: block.size.max(old_size),
            bcsid: block.bcsid.max(old_bcsid),
            flags: block.flags,
            trimmed: old.map_or(0, |row| row.trimmed),
        };
        let new = self.new_chunks(local, block.size, &chunks)?;
        let mut change = Change::new(self.id);
        change.put_block(local, &row);
        new.iter().for_each(|chunk| change.put_chunk(local, chunk));
        if let Some(first) = new.first() {
            change.put_missing(local, self.add_gap(local, first.offset, ANY_COMMIT));
        }
        let mut next = self.counters();
        next.blocks += u64::from(old.is_none());
        next.bytes = next.bytes.saturating_add(row.size - old_size);
        change.counters(&next);
        self.db().write(change, false)?;
        *self.counters.lock() = next;
        Ok(())
    }

    /// Records durably that this replica has the rows of all commits up to `bcsid`.
    pub fn finish_merge(&self, bcsid: u64) -> OpResult<()> {
        let _rows_guard = self.rows_lock.lock();
        self.check_closed()?;
        let mut next = self.counters();
        next.bcsid = next.bcsid.max(bcsid);
        let mut change = Change::new(self.id);
        change.counters(&next);
        self.db().write(change, true)?;
        *self.counters.lock() = next;
        Ok(())
    }

    pub(crate) fn check_closed(&self) -> OpResult<()> {
        self.check_readable()?;
        match self.state() {
            State::Closed | State::QuasiClosed => Ok(()),
            _ => Err(self.state_error(Code::UnclosedContainerIo)),
        }
    }
}
