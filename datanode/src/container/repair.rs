//! Detection and repair of committed data that is missing or damaged on this replica.

use super::{Container, State};
use crate::chunk::Chunk;
use crate::error::OpResult;
use crate::rows::Change;
use crate::volume::is_exhaustion;

/// Stands for the commit of lost or damaged data, because rows record only the latest commit of a block.
pub(super) const ANY_COMMIT: u64 = 1;

/// The start of the part of a block that this replica lacks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gap {
    pub(super) offset: u64,
    /// Sequence id of the first affected commit, or [`ANY_COMMIT`].
    pub(super) bcsid: u64,
}

impl Container {
    /// Returns the offset of the first committed byte of a block that this replica lacks.
    pub(crate) fn missing_from(&self, local: i64) -> Option<u64> {
        self.missing.lock().get(&local).map(|gap| gap.offset)
    }

    /// Records in memory that a block lacks data from `offset`. Returns the start of its whole gap.
    pub(super) fn add_gap(&self, local: i64, offset: u64, bcsid: u64) -> u64 {
        let mut missing = self.missing.lock();
        let gap = missing.entry(local).or_insert(Gap { offset, bcsid });
        gap.offset = gap.offset.min(offset);
        gap.bcsid = gap.bcsid.min(bcsid);
        gap.offset
    }

    /// Returns the local id and first missing offset of each incomplete block, sorted by id.
    pub fn incomplete_blocks(&self) -> Vec<(i64, u64)> {
        let mut all: Vec<_> = self
            .missing
            .lock()
            .iter()
            .map(|(l, gap)| (*l, gap.offset))
            .collect();
        all.sort_unstable();
        all
    }

    /// Returns the missing or corrupt chunks of an incomplete block.
    pub fn chunks_to_fetch(&self, local: i64) -> OpResult<Vec<Chunk>> {
        let Some(from) = self.missing_from(local) else {
            return Ok(Vec::new());
        };
        self.bad_chunks(local, from)
    }

    fn bad_chunks(&self, local: i64, from: u64) -> OpResult<Vec<Chunk>> {
        let mut missing = Vec::new();
        let block = self.open_for_write(local)?;
        for chunk in self.db().chunks(self.id, local, from, u64::MAX)? {
            if self.verify_stored(&**block.file(), &chunk).is_err() {
                missing.push(chunk);
            }
        }
        Ok(missing)
    }

    /// Fails if a fetched chunk would extend its file into the reserved space.
    pub fn check_room_for(&self, local: i64, chunk: &Chunk) -> OpResult<()> {
        let stored = self.layout.stored_len(local);
        let stored = stored.map_err(|error| self.io_failed("stat block in", &error))?;
        self.volume
            .check_free_space(chunk.end().saturating_sub(stored.unwrap_or(0)))
    }

    /// Verifies a fetched chunk and writes it at its offset.
    pub fn store_fetched(&self, local: i64, chunk: &Chunk, data: &[u8]) -> OpResult<()> {
        // It may have been trimmed since the fetch was planned.
        let current = self.db().chunk(self.id, local, chunk.offset)?;
        let chunk = current
            .as_ref()
            .filter(|it| it.crcs == chunk.crcs)
            .unwrap_or(chunk);
        chunk.verify(data)?;
        self.check_room_for(local, chunk)?;
        let block = self.open_for_write(local)?;
        let written = block.file().write_at(data, chunk.offset);
        written.map_err(|error| self.io_failed("write to block in", &error))?;
        self.punch_holes(&**block.file(), std::slice::from_ref(chunk))
    }

    /// Records that a block, which is still being written, has been fetched up to commit `bcsid`.
    pub fn record_fetched(&self, local: i64, bcsid: u64) {
        let mut missing = self.missing.lock();
        // Damage may have been found behind the fetch.
        if let Some(gap) = missing
            .get_mut(&local)
            .filter(|gap| gap.bcsid != ANY_COMMIT)
        {
            gap.bcsid = gap.bcsid.max(bcsid + 1);
        }
    }

    /// Makes a repaired block durable, then readable. Returns false if chunks are still missing, for example after a
    /// concurrent commit.
    pub fn finish_repair(&self, local: i64) -> OpResult<bool> {
        let block = self.open_for_write(local)?;
        let synced = block
            .file()
            .sync_data()
            .and_then(|()| self.layout.sync_dir());
        synced.map_err(|error| self.sync_failed(&error))?;
        let gap = self.missing_from(local);
        let verified = self.db().block(self.id, local)?.map_or(0, |row| row.size);
        if !self.chunks_to_fetch(local)?.is_empty() {
            return Ok(false);
        }
        // Commits wait for this lock, so only the chunks that they have added meanwhile are read under it.
        let _rows_guard = self.rows_lock.lock();
        self.check_not_deleted()?;
        let has_grown = self
            .missing_from(local)
            .is_some_and(|from| gap.is_none_or(|old| from < old));
        if has_grown || !self.bad_chunks(local, verified)?.is_empty() {
            return Ok(false);
        }
        let size = self.db().block(self.id, local)?.map_or(0, |row| row.size);
        let mut change = Change::new(self.id);
        change.delete_missing(local);
        self.db().write(change, false)?;
        self.missing.lock().remove(&local);
        self.damage.lock().remove(&local);
        if let Some(open) = self.open.lock().get(&local) {
            open.mark_committed(size);
        }
        Ok(true)
    }
}

impl Container {
    /// Returns why a chunk cannot be read from the block's path. A cached descriptor would hide a deleted file.
    fn find_damage(&self, local: i64, chunk: &Chunk) -> OpResult<Option<String>> {
        match self.layout.open_block(local) {
            Ok(Some(file)) => Ok(self.verify_stored(&*file, chunk).err()),
            Ok(None) => Ok(Some("the block file is missing".to_owned())),
            Err(error) if is_exhaustion(&error) => Err(self.io_failed("open block in", &error)),
            Err(error) => {
                self.volume.check_healthy()?;
                Ok(Some(self.io_failed("open block in", &error).message))
            }
        }
    }

    /// Closes the descriptors of a damaged block that may belong to a deleted file, so that the repair uses its path.
    fn close_stale_files(&self, local: i64, chunk: &Chunk) {
        self.read_cache.close(local);
        let Some(open) = self.open.lock().get(&local).cloned() else {
            return;
        };
        if matches!(self.layout.stored_len(local), Ok(None))
            || self.verify_stored(&**open.file(), chunk).is_ok()
        {
            self.open.lock().remove(&local);
        }
    }

    /// Returns the offset of a damaged chunk, or of an earlier one at which the file ends. A repair from a later offset
    /// would leave zeros in between.
    fn start_of_damage(&self, local: i64, chunk: &Chunk) -> OpResult<u64> {
        let stored = self
            .layout
            .stored_len(local)
            .ok()
            .flatten()
            .unwrap_or(0)
            .min(chunk.offset);
        let cut = self.db().chunks(self.id, local, stored, stored + 1)?;
        Ok(cut.first().map_or(stored, |chunk| chunk.offset))
    }

    /// Verifies a stored chunk and returns false if it is damaged. A damaged chunk is marked as missing, so it is not
    /// served until it has been fetched again. A chunk that this replica has yet to fetch is not damaged.
    pub fn check_chunk(&self, local: i64, chunk: &Chunk) -> OpResult<bool> {
        if self.find_damage(local, chunk)?.is_none() {
            return Ok(true);
        }
        // A deletion, a commit or a repair may have changed the chunk meanwhile.
        let _rows_guard = self.rows_lock.lock();
        let current = self.db().chunk(self.id, local, chunk.offset)?;
        let Some(chunk) = &current.filter(|_| self.state() != State::Deleted) else {
            return Ok(true);
        };
        let Some(reason) = self.find_damage(local, chunk)? else {
            return Ok(true);
        };
        self.close_stale_files(local, chunk);
        let start = self.start_of_damage(local, chunk)?;
        if self.missing_from(local).is_some_and(|from| from <= start) {
            return Ok(!self.damage.lock().contains_key(&local));
        }
        tracing::error!(block = %format!("{}/{local}", self.id), reason, "stored data is damaged");
        self.damage.lock().insert(local, reason);
        let from = self.add_gap(local, start, ANY_COMMIT);
        let mut change = Change::new(self.id);
        change.put_missing(local, from);
        self.db().write(change, true)?;
        Ok(false)
    }
}
