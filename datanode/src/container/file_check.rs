//! Finds block files that were removed from outside, without reading the other blocks.

use std::time::SystemTime;

use super::Container;
use crate::error::OpResult;
use crate::storage_dirs::chunks_dir;

/// Blocks per unit of disk work. A unit that takes a second makes the disk look stalled.
const BATCH: usize = 32;

/// The progress of the latest pass over the block files of a container.
#[derive(Debug, Default)]
pub(super) struct FileCheck {
    /// The modification time of their directory when the pass began.
    modified: Option<SystemTime>,
    /// The local id at which an unfinished pass continues.
    next: Option<i64>,
}

impl Container {
    /// Compares the next block rows with the lengths of their files, and marks lost data as damaged. A new pass begins
    /// only if the directory has changed. Returns whether the pass is unfinished.
    pub(crate) fn check_next_files(&self, on_damage: impl Fn()) -> OpResult<bool> {
        let mut check = self.file_check.lock();
        if self.check_readable().is_err() {
            return Ok(false);
        }
        if check.next.is_none() {
            let info = self.volume.disk().metadata(&chunks_dir(&self.dir));
            let info = info.map_err(|error| self.io_failed("stat blocks in", &error))?;
            if check.modified.replace(info.modified) == Some(info.modified) {
                return Ok(false);
            }
        }
        let rows = self.blocks(*check.next.get_or_insert(0), BATCH + 1)?;
        for &(local, row) in rows.iter().take(BATCH) {
            // After an error, `check_chunk` decides whether the file is damaged.
            let stored = self.layout.stored_len(local).ok().flatten().unwrap_or(0);
            if stored >= row.size {
                continue;
            }
            for chunk in self.present_chunks(local, stored, stored + 1)? {
                if !self.check_chunk(local, &chunk)? {
                    on_damage();
                }
            }
        }
        check.next = rows.get(BATCH).map(|(local, _)| *local);
        Ok(check.next.is_some())
    }
}
