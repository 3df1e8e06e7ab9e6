//! The checkpoints of snapshots, in `om.db/snapshots/om.db-<snapshot id>/`. Each consists of hard links to the
//! database's files, is created atomically, and is opened on demand.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_common::disk::{Disk, RealDisk, create_dir_durably};
use ozone_kv::{
    BlockCache, CorruptionAlarm, Db, DbOptions, Keys, Row, RowSource, TableSpec, Verifier,
};
use ozone_proto::namespace::SnapshotRow;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::error::{OmError, Result};
use crate::store::rows::Rows;
use crate::tables;

/// Subdirectory of the database that holds the checkpoints.
const NAME: &str = "snapshots";
/// Prefix of a checkpoint's directory name.
const PREFIX: &str = "om.db-";
/// Size in bytes of the block cache that all checkpoints share.
const CACHE_BYTES: usize = 16 << 20;
/// Maximum number of open files for one checkpoint.
const MAX_OPEN_FILES: i32 = 64;

/// The checkpoints of one database.
pub struct Checkpoints {
    dir: PathBuf,
    cache: BlockCache,
    alarm: CorruptionAlarm,
    /// Maximum number of cached open checkpoints.
    limit: usize,
    /// Least recently used first.
    open: Mutex<Vec<(Uuid, Arc<Db>)>>,
    copies: Mutex<Copies>,
}

/// The copies of the database that still have to link the checkpoints.
#[derive(Default)]
struct Copies {
    /// By the copy's directory: the checkpoints that existed when it was begun.
    pending: HashMap<PathBuf, Vec<PathBuf>>,
    /// Checkpoints to remove once no copy is pending.
    unneeded: Vec<PathBuf>,
}

fn fault(error: impl Display) -> OmError {
    OmError::Storage(error.to_string())
}

impl Checkpoints {
    /// Manages the checkpoints of the database in `db_dir`, and keeps up to `limit` of them open.
    pub fn new(db_dir: &Path, limit: usize, alarm: CorruptionAlarm) -> Self {
        Self {
            alarm,
            dir: db_dir.join(NAME),
            cache: BlockCache::new(CACHE_BYTES),
            limit: limit.max(1),
            open: Mutex::default(),
            copies: Mutex::default(),
        }
    }

    fn path(&self, id: Uuid) -> PathBuf {
        self.dir.join(format!("{PREFIX}{id}"))
    }

    /// Returns whether the snapshot's checkpoint exists. An existing checkpoint is complete.
    pub fn exists(&self, row: &SnapshotRow) -> Result<bool> {
        RealDisk.exists(&self.path(id(row))).map_err(fault)
    }

    /// Creates the snapshot's checkpoint from the current database.
    pub fn create(&self, db: &Db, row: &SnapshotRow) -> Result<()> {
        create_dir_durably(&RealDisk, &self.dir).map_err(fault)?;
        db.checkpoint(&self.path(id(row))).map_err(fault)
    }

    /// Opens the snapshot's checkpoint for reading, and evicts the least recently used one if necessary.
    pub fn open(&self, row: &SnapshotRow) -> Result<Checkpoint> {
        let id = id(row);
        let checkpoint = |db| Checkpoint {
            db,
            index: row.index,
        };
        let mut open = self.open.lock();
        if let Some(at) = open.iter().position(|(known, _)| *known == id) {
            let used = open.remove(at);
            let db = used.1.clone();
            open.push(used);
            return Ok(checkpoint(db));
        }
        let options = DbOptions {
            cache: self.cache.clone(),
            alarm: self.alarm.clone(),
            max_open_files: MAX_OPEN_FILES,
            ..DbOptions::without_wal()
        };
        let path = self.path(id);
        let db = Db::open_read_only(&path, tables::ALL, options).map_err(|error| {
            fault(format!(
                "the checkpoint of snapshot {} in {} cannot be read: {error}",
                row.name,
                path.display()
            ))
        })?;
        let db = Arc::new(db);
        if open.len() >= self.limit {
            open.remove(0);
        }
        open.push((id, db.clone()));
        Ok(checkpoint(db))
    }

    /// Returns whether [`sweep`](Self::sweep) would remove anything.
    pub fn has_others(&self, needed: &HashSet<Uuid>) -> Result<bool> {
        if !RealDisk.exists(&self.dir).map_err(fault)? {
            return Ok(false);
        }
        let entries = RealDisk.list(&self.dir).map_err(fault)?;
        Ok(entries.iter().any(|entry| !is_needed(&entry.path, needed)))
    }

    /// Removes incomplete checkpoints, and those of snapshots that are not in `needed`.
    pub fn sweep(&self, needed: &HashSet<Uuid>) -> Result<()> {
        self.open.lock().retain(|(id, _)| needed.contains(id));
        if !RealDisk.exists(&self.dir).map_err(fault)? {
            return Ok(());
        }
        for entry in RealDisk.list(&self.dir).map_err(fault)? {
            if !is_needed(&entry.path, needed) {
                self.copies.lock().unneeded.push(entry.path);
            }
        }
        self.remove_unneeded()
    }

    fn remove_unneeded(&self) -> Result<()> {
        let mut copies = self.copies.lock();
        // A copy that begins meanwhile must not list a checkpoint that is half removed.
        while copies.pending.is_empty()
            && let Some(path) = copies.unneeded.pop()
        {
            // Renamed first: to a read in flight, a half-removed checkpoint would look corrupt.
            let removed = path.with_extension("removed");
            let is_renamed = RealDisk.rename(&path, &removed).is_ok();
            RealDisk
                .remove_dir_all(if is_renamed { &removed } else { &path })
                .map_err(fault)?;
        }
        Ok(())
    }

    /// Selects the current checkpoints for the database copy at `db_dir`, and keeps them until
    /// [`complete_copy`](Self::complete_copy).
    pub fn begin_copy(&self, db_dir: &Path) -> Result<()> {
        let mut copies = self.copies.lock();
        let mut current = Vec::new();
        if RealDisk.exists(&self.dir).map_err(fault)? {
            let entries = RealDisk.list(&self.dir).map_err(fault)?.into_iter();
            current.extend(
                entries
                    .map(|entry| entry.path)
                    .filter(|path| !copies.unneeded.contains(path)),
            );
        }
        copies.pending.insert(db_dir.to_owned(), current);
        Ok(())
    }

    /// Hard-links the selected checkpoints into the copy, not durably. Fails if the database was replaced meanwhile.
    pub fn complete_copy(&self, db_dir: &Path) -> Result<()> {
        let selected = self.copies.lock().pending.get(db_dir).cloned();
        let linked = selected.iter().flatten().try_for_each(|checkpoint| {
            let name = checkpoint.file_name().unwrap_or_default();
            link_dir(checkpoint, &db_dir.join(NAME).join(name))
        });
        let pending = self.copies.lock().pending.remove(db_dir);
        self.remove_unneeded()?;
        pending.ok_or_else(|| fault("the database was replaced during a checkpoint"))?;
        linked.map_err(fault)
    }

    /// Evicts all open checkpoints and abandons the copies, before the directory is replaced.
    pub fn close(&self) {
        self.open.lock().clear();
        *self.copies.lock() = Copies::default();
    }
}

/// Verifies the copy of a database in `db_dir`, and then its snapshots. Describes the first that has no checkpoint.
pub(crate) fn verify(db_dir: &Path, verifier: &mut Verifier<'_>) -> Result<Option<String>> {
    let db = Arc::new(verifier.verify(db_dir).map_err(fault)?);
    for id in needed_checkpoints(&Checkpoint { db, index: 0 })? {
        let path = db_dir.join(NAME).join(format!("{PREFIX}{id}"));
        if !RealDisk.exists(&path).map_err(fault)? {
            return Ok(Some(format!("{} is missing", path.display())));
        }
        verifier.verify(&path).map_err(fault)?;
    }
    Ok(None)
}

fn is_needed(path: &Path, needed: &HashSet<Uuid>) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let id = name.and_then(|name| name.strip_prefix(PREFIX));
    let id = id.and_then(|id| Uuid::parse_str(id).ok());
    id.is_some_and(|id| needed.contains(&id))
}

fn link_dir(from: &Path, to: &Path) -> io::Result<()> {
    RealDisk.create_dir_all(to)?;
    for file in RealDisk.list(from)? {
        if let Some(name) = file.path.file_name() {
            RealDisk.hard_link(&file.path, &to.join(name))?;
        }
    }
    Ok(())
}

/// The rows of a snapshot.
#[derive(Clone)]
pub struct Checkpoint {
    db: Arc<Db>,
    index: u64,
}

impl RowSource for Checkpoint {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.db.get_raw(table, key)?)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.db.scan_raw(table, prefix, after, limit)?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.db.scan_back_raw(table, prefix, at, limit)?)
    }
}

impl Rows for Checkpoint {
    fn snapshot(&self) -> u64 {
        self.index
    }
}

/// Returns the id that names the snapshot's checkpoint.
pub fn id(row: &SnapshotRow) -> Uuid {
    Uuid::from_slice(&row.id).unwrap_or_default()
}

/// The ids of all snapshots whose checkpoints are needed.
pub fn needed_checkpoints(rows: &impl Rows) -> Result<HashSet<Uuid>> {
    let live = tables::SNAPSHOT_INFO.scan(rows, &Keys::all(), usize::MAX)?;
    let deleted = tables::SNAPSHOT_DELETED.scan(rows, &Keys::all(), usize::MAX)?;
    let kept = live
        .iter()
        .map(|(_, row)| row)
        .chain(deleted.iter().map(|(_, row)| row));
    Ok(kept.map(id).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_is_reclaimed_during_a_copy_is_removed_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let (checkpoints, copy) = (
            Checkpoints::new(&dir.path().join("db"), 1, CorruptionAlarm::default()),
            dir.path().join("copy"),
        );
        let snapshot = checkpoints.path(Uuid::nil());
        std::fs::create_dir_all(&snapshot).unwrap();
        std::fs::write(snapshot.join("1.sst"), "rows").unwrap();
        checkpoints.begin_copy(&copy).unwrap();
        checkpoints.sweep(&HashSet::new()).unwrap();
        checkpoints.complete_copy(&copy).unwrap();
        assert!(
            Checkpoints::new(&copy, 1, CorruptionAlarm::default())
                .path(Uuid::nil())
                .join("1.sst")
                .exists()
        );
        assert!(!snapshot.exists());
    }
}
