//! The checkpoints of snapshots, in `om.db/snapshots/om.db-<snapshot id>/`. Each consists of hard links to the
//! database's files, is created atomically, and is opened on demand.

use std::collections::HashSet;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_common::disk::{Disk, RealDisk, create_dir_durably};
use ozone_kv::{BlockCache, Db, DbOptions};
use ozone_proto::namespace::SnapshotRow;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::error::{OmError, Result};
use crate::rows::{Row, Rows};
use crate::snapshots;
use crate::store;
use crate::tables::Table;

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
    /// Maximum number of cached open checkpoints.
    limit: usize,
    /// Least recently used first.
    open: Mutex<Vec<(Uuid, Arc<Db>)>>,
}

fn fault(error: impl Display) -> OmError {
    OmError::Storage(error.to_string())
}

impl Checkpoints {
    /// Manages the checkpoints of the database in `db_dir`, and keeps up to `limit` of them open.
    pub fn new(db_dir: &Path, limit: usize) -> Self {
        Self {
            dir: db_dir.join(NAME),
            cache: BlockCache::new(CACHE_BYTES),
            limit: limit.max(1),
            open: Mutex::default(),
        }
    }

    fn path(&self, id: Uuid) -> PathBuf {
        self.dir.join(format!("{PREFIX}{id}"))
    }

    /// Returns whether the snapshot's checkpoint exists. An existing checkpoint is complete.
    pub fn exists(&self, row: &SnapshotRow) -> Result<bool> {
        RealDisk
            .exists(&self.path(snapshots::id(row)))
            .map_err(fault)
    }

    /// Creates the snapshot's checkpoint from the current database.
    pub fn create(&self, db: &Db, row: &SnapshotRow) -> Result<()> {
        create_dir_durably(&RealDisk, &self.dir).map_err(fault)?;
        db.checkpoint(&self.path(snapshots::id(row))).map_err(fault)
    }

    /// Opens the snapshot's checkpoint for reading, and evicts the least recently used one if necessary.
    pub fn open(&self, row: &SnapshotRow) -> Result<Checkpoint> {
        let id = snapshots::id(row);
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
            max_open_files: MAX_OPEN_FILES,
            ..DbOptions::without_wal()
        };
        let path = self.path(id);
        let db = Db::open_read_only(&path, &store::specs(), options).map_err(|error| {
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
                RealDisk.remove_dir_all(&entry.path).map_err(fault)?;
            }
        }
        Ok(())
    }

    /// Hard-links all checkpoints into the database copy at `db_dir`.
    pub fn copy_to(&self, db_dir: &Path) -> Result<()> {
        if !RealDisk.exists(&self.dir).map_err(fault)? {
            return Ok(());
        }
        for checkpoint in RealDisk.list(&self.dir).map_err(fault)? {
            let name = checkpoint.path.file_name().unwrap_or_default();
            copy_dir(&checkpoint.path, &db_dir.join(NAME).join(name)).map_err(fault)?;
        }
        Ok(())
    }

    /// Evicts all open checkpoints, before the directory is replaced.
    pub fn close(&self) {
        self.open.lock().clear();
    }
}

fn is_needed(path: &Path, needed: &HashSet<Uuid>) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let id = name.and_then(|name| name.strip_prefix(PREFIX));
    let id = id.and_then(|id| Uuid::parse_str(id).ok());
    id.is_some_and(|id| needed.contains(&id))
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    create_dir_durably(&RealDisk, to)?;
    for file in RealDisk.list(from)? {
        if let Some(name) = file.path.file_name() {
            RealDisk.hard_link(&file.path, &to.join(name))?;
        }
    }
    RealDisk.sync_dir(to)
}

/// The rows of a snapshot.
#[derive(Clone)]
pub struct Checkpoint {
    db: Arc<Db>,
    index: u64,
}

impl Rows for Checkpoint {
    fn get_raw(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        store::get(&*self.db, table, key)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        store::scan(&*self.db, table, prefix, after, limit)
    }

    fn scan_back(&self, table: Table, prefix: &[u8], at: &[u8], limit: usize) -> Result<Vec<Row>> {
        store::scan_back(&*self.db, table, prefix, at, limit)
    }

    fn snapshot(&self) -> u64 {
        self.index
    }
}
