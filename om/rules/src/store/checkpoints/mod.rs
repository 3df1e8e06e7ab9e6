//! The checkpoints of snapshots, in `om.db/snapshots/om.db-<snapshot id>/`. Each begins as hard links to the database's
//! files, is created atomically, and is opened on demand. The [`Defragmenter`] later reduces it to its bucket.

mod bucket_rows;
mod defrag;
mod reader;

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use ozone_common::disk::{Disk, RealDisk, create_dir_durably};
use ozone_kv::{BlockCache, CorruptionAlarm, Db, DbOptions, Keys, Verifier};
use ozone_proto::namespace::SnapshotRow;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

pub use self::defrag::{Defragmenter, Outcome};
pub use self::reader::Checkpoint;
use self::reader::OpenDbs;
use crate::error::{OmError, Result};
use crate::store::rows::Rows;
use crate::tables;

/// Subdirectory of the database that holds the checkpoints.
const NAME: &str = "snapshots";
/// Prefix of a checkpoint's directory name.
const PREFIX: &str = "om.db-";
/// Extension of a checkpoint while a defragmented one takes its place.
const REPLACED: &str = "replaced";
/// Subdirectory of the database in which a defragmented checkpoint is built.
const STAGING: &str = "defrag.tmp";
/// Size in bytes of the block cache that all checkpoints share.
const CACHE_BYTES: usize = 16 << 20;
/// Maximum number of open files for one checkpoint.
const MAX_OPEN_FILES: i32 = 64;

/// The checkpoints of one database.
pub struct Checkpoints {
    dir: PathBuf,
    options: DbOptions,
    /// Maximum number of cached open checkpoints.
    limit: usize,
    open: Mutex<OpenDbs>,
    /// Also held while a checkpoint is linked, replaced or removed.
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
            dir: db_dir.join(NAME),
            options: DbOptions {
                cache: BlockCache::new(CACHE_BYTES),
                alarm,
                max_open_files: MAX_OPEN_FILES,
                ..DbOptions::without_wal()
            },
            limit: limit.max(1),
            open: Mutex::default(),
            copies: Mutex::default(),
        }
    }

    fn path(&self, id: Uuid) -> PathBuf {
        self.dir.join(format!("{PREFIX}{id}"))
    }

    fn staging(&self) -> PathBuf {
        self.dir.with_file_name(STAGING)
    }

    /// Returns whether the snapshot's checkpoint exists. An existing checkpoint is complete.
    pub fn exists(&self, row: &SnapshotRow) -> Result<bool> {
        RealDisk.exists(&self.path(id(row))).map_err(fault)
    }

    /// Creates the missing checkpoints of a snapshot and its siblings. All link one checkpoint of the current database.
    pub fn create(&self, db: &Db, row: &SnapshotRow) -> Result<()> {
        create_dir_durably(&RealDisk, &self.dir).map_err(fault)?;
        let (mut missing, _unchanged) = (Vec::new(), self.copies.lock());
        for id in row.sibling_ids.iter().chain([&row.id]) {
            let path = self.path(Uuid::from_slice(id).unwrap_or_default());
            if !RealDisk.exists(&path).map_err(fault)? {
                missing.push(path);
            }
        }
        let Some(path) = missing.pop() else {
            return Ok(());
        };
        db.checkpoint(&path).map_err(fault)?;
        // No reader needs this large file, and a new OM would receive it once for each snapshot.
        for entry in std::fs::read_dir(&path).map_err(fault)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with("OPTIONS-") {
                RealDisk.remove_file(&entry.path()).map_err(fault)?;
            }
        }
        self.share(&path, &missing).map_err(fault)
    }

    /// Links the checkpoint `source` to each of `targets`, atomically and durably.
    fn share(&self, source: &Path, targets: &[PathBuf]) -> io::Result<()> {
        if targets.is_empty() {
            return Ok(());
        }
        let partial = |target: &Path| {
            let mut name = target.as_os_str().to_owned();
            name.push(".tmp");
            PathBuf::from(name)
        };
        // Step by step, so that one commit of the filesystem's journal covers all directories.
        targets
            .iter()
            .try_for_each(|it| link_dir(source, &partial(it)))?;
        targets
            .iter()
            .try_for_each(|it| RealDisk.sync_dir(&partial(it)))?;
        targets
            .iter()
            .try_for_each(|it| RealDisk.rename(&partial(it), it))?;
        RealDisk.sync_dir(&self.dir)
    }

    /// Opens the snapshot's checkpoint for reading, and evicts the least recently used one if necessary.
    /// For reads of extents, `live` must be a consistent view that has the snapshot.
    pub fn open<'a>(&self, row: &SnapshotRow, live: &'a dyn Rows) -> Result<Checkpoint<'a>> {
        let id = id(row);
        let db = {
            let mut open = self.open.lock();
            let db = open.get(id, self.path(id), &self.options);
            open.cache(id, &db, self.limit);
            db
        };
        db.read(|_| Ok(())).map_err(|error| {
            fault(format!(
                "the checkpoint of snapshot {} in {} cannot be read: {error}",
                row.name,
                self.path(id).display()
            ))
        })?;
        Ok(Checkpoint {
            live,
            db,
            index: row.index,
        })
    }

    /// Replaces a checkpoint with the durable directory `new`. Fails if the checkpoint was removed.
    fn replace(&self, id: Uuid, new: &Path) -> io::Result<()> {
        let path = self.path(id);
        let old = self.dir.join(format!("{PREFIX}{id}.{REPLACED}"));
        let db = self.open.lock().get(id, path.clone(), &self.options);
        db.while_closed(|| {
            let _unchanged = self.copies.lock();
            RealDisk.rename(&path, &old)?;
            RealDisk
                .rename(new, &path)
                .or_else(|error| RealDisk.rename(&old, &path).and(Err(error)))
        })?;
        RealDisk.sync_dir(&self.dir)?;
        RealDisk.remove_dir_all(&old)
    }

    /// Runs at startup. Undoes an interrupted replacement, and removes all but the complete checkpoints of the snapshots
    /// in `db`.
    pub fn recover(&self, db: &Db) -> Result<()> {
        RealDisk.remove_dir_all(&self.staging()).map_err(fault)?;
        let needed = needed_checkpoints(db)?;
        for path in self.list()? {
            let original = path.with_extension("");
            if path.extension().is_some_and(|end| end == REPLACED)
                && !RealDisk.exists(&original).map_err(fault)?
            {
                RealDisk.rename(&path, &original).map_err(fault)?;
            }
        }
        let mut unneeded = self.list()?;
        unneeded.retain(|path| id_of_dir(path).is_none_or(|id| !needed.contains(&id)));
        self.copies.lock().unneeded.extend(unneeded);
        self.remove_unneeded()
    }

    fn list(&self) -> Result<Vec<PathBuf>> {
        if !RealDisk.exists(&self.dir).map_err(fault)? {
            return Ok(Vec::new());
        }
        let entries = RealDisk.list(&self.dir).map_err(fault)?;
        Ok(entries.into_iter().map(|entry| entry.path).collect())
    }

    /// Removes the checkpoint of a reclaimed snapshot.
    pub fn remove(&self, row: &SnapshotRow) -> Result<()> {
        self.open.lock().evict(id(row));
        self.copies.lock().unneeded.push(self.path(id(row)));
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
        let mut current = self.list()?;
        current.retain(|path| id_of_dir(path).is_some() && !copies.unneeded.contains(path));
        copies.pending.insert(db_dir.to_owned(), current);
        Ok(())
    }

    /// Hard-links the selected checkpoints into the copy, not durably. Fails if the database was replaced meanwhile.
    pub fn complete_copy(&self, db_dir: &Path) -> Result<()> {
        let selected = self.copies.lock().pending.get(db_dir).cloned();
        let linked = selected.iter().flatten().try_for_each(|checkpoint| {
            let name = checkpoint.file_name().unwrap_or_default();
            let unchanged = self.copies.lock();
            let linked = link_dir(checkpoint, &db_dir.join(NAME).join(name));
            MutexGuard::unlock_fair(unchanged);
            linked
        });
        let pending = self.copies.lock().pending.remove(db_dir);
        self.remove_unneeded()?;
        pending.ok_or_else(|| fault("the database was replaced during a checkpoint"))?;
        linked.map_err(fault)
    }

    /// Evicts all open checkpoints and abandons the copies, before the directory is replaced.
    pub fn close(&self) {
        *self.open.lock() = OpenDbs::default();
        *self.copies.lock() = Copies::default();
    }
}

/// Verifies the copy of a database in `db_dir`, and then its snapshots. Describes the first that has no checkpoint.
pub fn verify(db_dir: &Path, verifier: &mut Verifier<'_>) -> Result<Option<String>> {
    let db = verifier.verify(db_dir).map_err(fault)?;
    for id in needed_checkpoints(&db)? {
        let path = db_dir.join(NAME).join(format!("{PREFIX}{id}"));
        if !RealDisk.exists(&path).map_err(fault)? {
            return Ok(Some(format!("{} is missing", path.display())));
        }
        verifier.verify(&path).map_err(fault)?;
    }
    Ok(None)
}

/// Returns `None` unless `path` names a complete checkpoint.
fn id_of_dir(path: &Path) -> Option<Uuid> {
    Uuid::parse_str(path.file_name()?.to_str()?.strip_prefix(PREFIX)?).ok()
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

/// Returns the id that names the snapshot's checkpoint.
pub fn id(row: &SnapshotRow) -> Uuid {
    Uuid::from_slice(&row.id).unwrap_or_default()
}

/// The ids of all snapshots whose checkpoints are needed.
fn needed_checkpoints(rows: &Db) -> Result<HashSet<Uuid>> {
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
        checkpoints.remove(&SnapshotRow::default()).unwrap();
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
