//! The blocks of a container that is a unit.
//!
//! No log orders their commits, so each is durable before it is acknowledged. Every block has a row with its
//! [`Stripes`], even if this unit holds none of its bytes. In place of a commit sequence id, a unit counts the stripes
//! that it has ever committed.

use std::ops::Range;

use ozone_proto::hdds::datanode::{Result as Code, Stripes};

use super::repair::ANY_COMMIT;
use super::{Container, DataStatus, ExpectedData};
use crate::chunk::Chunk;
use crate::error::{OpError, OpResult};
use crate::rows::{BlockRow, Change};
use crate::unit::{Unit, add_trimmed, trimmed_ranges};

impl Container {
    /// Returns `None` for a whole replica.
    pub fn unit(&self) -> Option<Unit> {
        self.descriptor.lock().unit
    }

    /// Returns the number of the unit, or 0 for a whole replica.
    pub fn replica_index(&self) -> i32 {
        self.unit().map_or(0, |it| it.index.get().cast_signed())
    }

    /// Fails with `CONTAINER_NOT_FOUND` unless this is the unit `index`, or a whole replica for 0.
    pub fn check_index(&self, index: i32) -> OpResult<()> {
        if index == self.replica_index() {
            return Ok(());
        }
        let held = self
            .unit()
            .map_or("a whole replica".to_owned(), |it| it.to_string());
        let remedy = match index {
            0 => "which this request cannot access: upgrade the client".to_owned(),
            _ => format!("not unit {index}: fetch its locations again"),
        };
        let text = format!("container {} is {held} on this datanode, {remedy}", self.id);
        Err(OpError::new(Code::ContainerNotFound, text))
    }

    /// Whether this is a unit that lacks cells, or that was found on a disk, which may be an old copy.
    pub(crate) fn may_need_reconstruction(&self) -> bool {
        self.unit().is_some() && !(self.is_new && self.missing.lock().is_empty())
    }

    fn own_unit(&self) -> OpResult<Unit> {
        self.unit()
            .ok_or_else(|| OpError::malformed(format!("container {} is not striped", self.id)))
    }

    /// Returns the description of a committed striped block.
    pub fn stripes(&self, local: i64) -> OpResult<Option<Stripes>> {
        self.unit()
            .map_or(Ok(None), |_| self.db().stripes(self.id, local))
    }

    /// Like [`Self::chunks`], without the cells whose checksums a reconstruction has yet to compute.
    pub(crate) fn known_chunks(&self, local: i64) -> OpResult<Vec<Chunk>> {
        let mut chunks = self.chunks(local)?;
        if let Some((unit, stripes)) = self.unit().zip(self.stripes(local)?) {
            chunks.retain(|cell| unit.check_cell(&stripes, cell).is_ok());
        }
        Ok(chunks)
    }

    /// Durably commits the written `cells`, which must extend the block to `stripes`. Returns the length of the block
    /// in this unit. Idempotent.
    pub fn commit_stripes(&self, local: i64, stripes: &Stripes, cells: &[Chunk]) -> OpResult<u64> {
        let unit = self.own_unit()?;
        unit.validate(stripes)?;
        cells
            .iter()
            .try_for_each(|cell| unit.check_cell(stripes, cell))?;
        self.check_writable()?;
        let size = unit.length(stripes);
        let expected = ExpectedData {
            committed: size,
            chunks: self.new_chunks(local, size, cells)?,
        };
        if let DataStatus::Missing(reason) = self.check_data(local, &expected, true)? {
            let text = format!("commit of {}/{local}: {reason}", self.id);
            return Err(OpError::new(Code::ChunkFileInconsistency, text));
        }
        {
            let _rows_guard = self.rows_lock.lock();
            self.check_writable()?;
            self.extend_rows(local, stripes, cells, Cells::Stored)?;
        }
        self.db().sync()?;
        if let Some(open) = self.open.lock().get(&local) {
            open.mark_committed(size);
        }
        Ok(size)
    }

    /// Extends a block to `stripes`, unless it is that long already. The caller holds `rows_lock`.
    fn extend_rows(
        &self,
        local: i64,
        stripes: &Stripes,
        cells: &[Chunk],
        state: Cells,
    ) -> OpResult<()> {
        let unit = self.own_unit()?;
        if self.db().was_deleted(self.id, local)? {
            return Err(self.was_deleted(local));
        }
        let mut next = Stripes {
            dead: Vec::new(),
            ..stripes.clone()
        };
        let count = |it: &Stripes| it.block_group_len.div_ceil(unit.scheme.stripe_bytes());
        let mut added = count(stripes);
        if let Some(old) = self.stripes(local)? {
            if continues(unit, stripes, &old) {
                return Ok(());
            }
            if !continues(unit, &old, stripes) {
                let text = format!(
                    "block {}/{local}: a committed stripe cannot change",
                    self.id
                );
                return Err(OpError::new(Code::ChunkFileInconsistency, text));
            }
            added -= count(&old);
            next.dead = old.dead;
        }
        let old = self.block(local)?;
        let (old_size, trimmed) = old.map_or((0, 0), |row| (row.size, row.trimmed));
        let size = unit.length(stripes);
        let mut change = Change::new(self.id);
        change.put_block(
            local,
            &BlockRow {
                size,
                bcsid: 0,
                flags: 0,
                trimmed,
            },
        );
        change.put_stripes(local, &next);
        for cell in self.new_chunks(local, size, cells)? {
            change.put_chunk(local, &cell);
        }
        if state == Cells::Missing && size > old_size {
            change.put_missing(local, self.add_gap(local, old_size, ANY_COMMIT));
        }
        let mut counters = self.counters();
        counters.blocks += u64::from(old.is_none());
        counters.bytes += size.saturating_sub(old_size);
        if state == Cells::Stored {
            counters.bcsid += added;
        }
        change.commit_counters(&counters);
        self.db().write(change, false)?;
        *self.counters.lock() = counters;
        Ok(())
    }

    /// Like [`Self::trim_block`], for logical `ranges`. Frees the stripes that they and all earlier ones cover.
    pub fn trim_stripes(
        &self,
        transaction: i64,
        local: i64,
        ranges: &[Range<u64>],
    ) -> OpResult<u64> {
        let dead = {
            let _removal_guard = self.begin_removal()?;
            let _rows_guard = self.rows_lock.lock();
            let Some(mut stripes) = self.stripes(local)? else {
                return Ok(0);
            };
            add_trimmed(&mut stripes, ranges);
            let mut counters = self.counters();
            counters.delete_tx = counters
                .delete_tx
                .max(u64::try_from(transaction).unwrap_or(0));
            let mut change = Change::new(self.id);
            change.put_stripes(local, &stripes);
            change.counters(&counters);
            self.db().write(change, false)?;
            *self.counters.lock() = counters;
            self.own_unit()?.dead_cells(&stripes)
        };
        if dead.is_empty() {
            self.db().sync()?;
        }
        self.trim_block(transaction, local, &dead)
    }

    /// Adopts the length and the dead ranges that a block has in other units. New cells count as missing. Idempotent.
    pub(crate) fn merge_stripes(&self, local: i64, stripes: &Stripes) -> OpResult<()> {
        {
            let _removal_guard = self.removal_lock.lock();
            let _rows_guard = self.rows_lock.lock();
            self.check_closed()?;
            if self.db().was_deleted(self.id, local)? {
                return Ok(());
            }
            self.extend_rows(
                local,
                stripes,
                &self.own_unit()?.blank_cells(stripes),
                Cells::Missing,
            )?;
        }
        let is_new = self
            .stripes(local)?
            .is_some_and(|own| own.dead != stripes.dead);
        if !stripes.dead.is_empty() && (is_new || self.missing_from(local).is_some()) {
            self.trim_stripes(0, local, &trimmed_ranges(stripes))?;
        }
        Ok(())
    }

    /// Verifies a decoded cell against the record of its writer, and stores it.
    pub(crate) fn store_cell(
        &self,
        local: i64,
        stripes: &Stripes,
        offset: u64,
        data: &[u8],
    ) -> OpResult<()> {
        let mut cell = self.own_unit()?.verify_cell(stripes, offset, data)?;
        let _removal_guard = self.removal_lock.lock();
        {
            let _rows_guard = self.rows_lock.lock();
            self.check_closed()?;
            let Some(old) = self.db().chunk(self.id, local, offset)? else {
                return Err(self.was_deleted(local));
            };
            // The file of a new unit has its full length, but takes no space yet.
            if old.crcs != cell.crcs {
                self.volume.check_free_space(cell.len.into())?;
            }
            cell.dead = old.dead;
            let mut change = Change::new(self.id);
            change.put_chunk(local, &cell);
            self.db().write(change, false)?;
        }
        self.store_fetched(local, &cell, data)
    }

    /// Like [`Self::finish_repair`], after [`Self::store_cell`] for each live cell.
    pub(crate) fn finish_cells(&self, local: i64) -> OpResult<bool> {
        let size = self.block(local)?.map_or(0, |row| row.size);
        // The last cells may be dead.
        let sized = self.open_for_write(local)?.file().set_len(size);
        sized.map_err(|error| self.io_failed("extend block in", &error))?;
        // The checksums must be durable before the unit is reported as whole.
        self.db().sync()?;
        self.finish_repair(local)
    }

    /// Waits until no other reconstruction of this unit runs.
    pub(crate) async fn lock_reconstruction(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.reconstruction_lock.lock().await
    }
}

/// Whether the block file has the cells whose rows are added.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cells {
    Stored,
    Missing,
}

/// Whether `later` equals `earlier`, or only appends to its full stripes.
fn continues(unit: Unit, earlier: &Stripes, later: &Stripes) -> bool {
    let (from, to) = (earlier.block_group_len, later.block_group_len);
    (from == to || (from < to && from.is_multiple_of(unit.scheme.stripe_bytes())))
        && earlier.bytes_per_checksum == later.bytes_per_checksum
        && later.cell_checksums.starts_with(&earlier.cell_checksums)
}
