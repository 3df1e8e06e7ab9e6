//! The checkpoints of snapshots, in `om.db/snapshots/om.db-<snapshot id>/`. Each begins as hard links to the database's
//! files, is created atomically, and is opened on demand. The [`Defragmenter`] later reduces it to its bucket.
//!
//! Example: the command at index 900 takes the scheduled snapshots of the buckets `a` and `b`. It links the database once,
//! into `shared-900`, and both names are symbolic links to that. The defragmenter gives `a` a directory of its own. When
//! the snapshot of `b` is deleted, `shared-900` goes too, unless a backup still [reads](Pin) it.
//!
//! The symbolic links serve only operators. Copies omit them, and each start makes them again from the rows (docs/design/snapshots.md).

mod bucket_rows;
mod catalog;
mod copies;
mod defrag;
mod reader;

use std::collections::{BTreeSet, HashSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use ozone_disk::{Disk, RealDisk, create_dir_durably};
use ozone_kv::{Db, DbOptions, Keys, Machine};
use ozone_proto::namespace::SnapshotRow;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use self::catalog::{Catalog, Dir, Unused};
pub use self::copies::Pin;
pub use self::defrag::{Defragmenter, Outcome};
pub use self::reader::Checkpoint;
use self::reader::{OpenDbs, SharedDb};
use crate::error::{OmError, Result};
use crate::store::rows::Rows;
use crate::tables;

/// Subdirectory of the database that holds the checkpoints.
const NAME: &str = "snapshots";
/// Extension of a checkpoint while a defragmented one takes its place.
const REPLACED: &str = "replaced";
/// Subdirectory of the database in which a defragmented checkpoint is built.
const STAGING: &str = "defrag.tmp";
/// The empty file that marks a defragmented checkpoint.
const MARKER: &str = "DEFRAGMENTED";
/// Each checkpoint may keep at least so many files open.
const MIN_OPEN_FILES: u64 = 64;
/// Assumption: the memory of an open checkpoint, beside the block cache.
const OPEN_BYTES: u64 = 2 << 20;
/// So many checkpoints may stay open on any machine.
const MIN_OPEN: u64 = 16;

/// The checkpoints of one database. Clones share them.
#[derive(Clone)]
pub struct Checkpoints {
    dir: Arc<Path>,
    options: Arc<DbOptions>,
    /// Locked after `catalog`.
    open: Arc<Mutex<OpenDbs>>,
    /// Also held while a checkpoint is renamed.
    catalog: Arc<Mutex<Catalog>>,
    /// Held while the rows may show a snapshot whose checkpoint does not exist yet. Locked before the others.
    creation: Arc<Mutex<()>>,
}

fn fault(error: impl Display) -> OmError {
    OmError::Storage(error.to_string())
}

impl Checkpoints {
    /// Manages the checkpoints of the database in `db_dir`, with the block cache and the alarm of its `options`. Keeps up
    /// to `limit` of them open, within a quarter of the descriptors and a sixteenth of the memory.
    pub fn new(db_dir: &Path, limit: usize, options: &DbOptions) -> Self {
        let machine = Machine::of_process();
        let descriptors = machine.descriptors / 4;
        let room = (descriptors / MIN_OPEN_FILES)
            .min(machine.memory / 16 / OPEN_BYTES)
            .max(MIN_OPEN);
        let limit = limit.clamp(1, room as usize);
        let files = (descriptors / limit as u64).clamp(MIN_OPEN_FILES, u16::MAX.into());
        Self {
            dir: db_dir.join(NAME).into(),
            options: Arc::new(DbOptions {
                cache: options.cache.clone(),
                alarm: options.alarm.clone(),
                max_open_files: files as i32,
                ..DbOptions::without_wal()
            }),
            open: Arc::new(Mutex::new(OpenDbs::new(limit))),
            catalog: Arc::default(),
            creation: Arc::default(),
        }
    }

    fn path(&self, dir: Dir) -> PathBuf {
        self.dir.join(dir.name())
    }

    fn staging(&self) -> PathBuf {
        self.dir.with_file_name(STAGING)
    }

    /// Returns `None` if the snapshot has no checkpoint.
    fn home(&self, row: &SnapshotRow) -> Option<Dir> {
        self.catalog.lock().home(id(row))
    }

    /// Makes the readers of a snapshot without a checkpoint wait until the result is dropped.
    ///
    /// A checkpoint includes the command that takes it, so the snapshot's row is readable first. Example: the state
    /// machine writes the rows of a restore and of its undo snapshot. The restore worker finds both, and would fail to
    /// [open](Self::open) that snapshot while the state machine still [creates](Self::create) its checkpoint.
    pub fn begin_creation(&self) -> MutexGuard<'_, ()> {
        self.creation.lock()
    }

    /// Creates the missing checkpoints of a snapshot and its siblings, from the current database.
    pub fn create(&self, db: &Db, row: &SnapshotRow) -> Result<()> {
        create_dir_durably(&RealDisk, &self.dir).map_err(fault)?;
        let mut checked = None;
        for id in row.sibling_ids.iter().chain([&row.id]) {
            let id = Uuid::from_slice(id).unwrap_or_default();
            if self.catalog.lock().home(id).is_some() {
                continue;
            }
            let dir = match row.shares_checkpoint {
                true => Dir::Shared(row.index),
                false => Dir::Own(id),
            };
            if checked.replace(dir) != Some(dir)
                && !RealDisk.exists(&self.path(dir)).map_err(fault)?
            {
                db.checkpoint(&self.path(dir)).map_err(fault)?;
                remove_options(&self.path(dir)).map_err(fault)?;
            }
            self.show(id, dir);
            self.catalog.lock().add(id, dir, false);
        }
        Ok(())
    }

    /// Makes the name of the snapshot lead to `dir`. The OM does not use that link, so it goes on without.
    fn show(&self, id: Uuid, dir: Dir) {
        if dir != Dir::Own(id)
            && let Err(error) = std::os::unix::fs::symlink(dir.name(), self.path(Dir::Own(id)))
        {
            tracing::warn!(%error, %id, "cannot link the name of a snapshot to its checkpoint");
        }
    }

    /// Opens the snapshot's checkpoint for reading, and evicts the least recently used one if necessary.
    /// For reads of extents, `live` must be a consistent view that has the snapshot.
    pub fn open<'a>(&self, row: &SnapshotRow, live: &'a dyn Rows) -> Result<Checkpoint<'a>> {
        if self.home(row).is_none() {
            drop(self.creation.lock());
        }
        let checkpoint = Checkpoint {
            live,
            checkpoints: self.clone(),
            db: self.db_of(id(row)),
            id: id(row),
            index: row.index,
        };
        checkpoint.read(|_| Ok(())).map_err(|error| {
            fault(format!(
                "the checkpoint of snapshot {} in {} cannot be read: {error}",
                row.name,
                self.path(Dir::Own(id(row))).display()
            ))
        })?;
        Ok(checkpoint)
    }

    /// Returns the database that holds the snapshot now. Without a checkpoint, its reads fail.
    fn db_of(&self, id: Uuid) -> Arc<SharedDb> {
        let catalog = self.catalog.lock();
        let dir = catalog.home(id).unwrap_or(Dir::Own(id));
        let (db, evicted) = self.open.lock().get(dir, &self.dir, &self.options);
        drop(catalog);
        // Closing it takes a while.
        drop(evicted);
        db
    }

    /// Makes the durable directory `new` the checkpoint of a snapshot. Returns false if a copy needs the old one.
    fn replace(&self, id: Uuid, new: &Path) -> Result<bool> {
        let (own, path) = (Dir::Own(id), self.path(Dir::Own(id)));
        let old = path.with_added_extension(REPLACED);
        let swap = || {
            let mut catalog = self.catalog.lock();
            match catalog.home(id) {
                None => return Err(io::ErrorKind::NotFound.into()),
                Some(Dir::Own(_)) if catalog.is_pinned(own) => return Ok(false),
                Some(Dir::Own(_)) => {
                    RealDisk.rename(&path, &old)?;
                    RealDisk
                        .rename(new, &path)
                        .or_else(|error| RealDisk.rename(&old, &path).and(Err(error)))?;
                }
                Some(Dir::Shared(_)) => {
                    // Removes the symbolic link.
                    RealDisk.remove_dir_all(&path)?;
                    RealDisk.rename(new, &path)?;
                    // From here on, another thread may remove the shared one.
                    RealDisk.sync_dir(&self.dir)?;
                }
            }
            catalog.add(id, own, true);
            Ok::<_, io::Error>(true)
        };
        let is_own = self.catalog.lock().home(id) == Some(own);
        let is_replaced = match is_own {
            true => self.db_of(id).while_closed(swap),
            false => swap(),
        };
        let is_replaced = is_replaced.map_err(fault)?;
        RealDisk.sync_dir(&self.dir).map_err(fault)?;
        RealDisk.remove_dir_all(&old).map_err(fault)?;
        self.remove_unused().map(|()| is_replaced)
    }

    /// Runs at startup. Undoes an interrupted replacement, and removes all but the complete checkpoints of the snapshots
    /// in `db`.
    pub fn recover(&self, db: &Db) -> Result<()> {
        RealDisk.remove_dir_all(&self.staging()).map_err(fault)?;
        for path in list(&self.dir)?.all {
            let original = path.with_extension("");
            if path.extension().is_some_and(|end| end == REPLACED)
                && !RealDisk.exists(&original).map_err(fault)?
            {
                RealDisk.rename(&path, &original).map_err(fault)?;
            }
        }
        let Listing { dirs, all } = list(&self.dir)?;
        let mut needed = HashSet::new();
        for (id, index) in kept_snapshots(db)? {
            let Some(dir) = Dir::among(&dirs, id, index) else {
                continue;
            };
            let (home, name) = (self.path(dir), self.path(Dir::Own(id)));
            if !all.contains(&name) {
                self.show(id, dir);
            }
            let is_defragmented = dir == Dir::Own(id) && home.join(MARKER).exists();
            self.catalog.lock().add(id, dir, is_defragmented);
            needed.extend([home, name]);
        }
        all.difference(&needed)
            .try_for_each(|path| remove_entry(path).map_err(fault))
    }

    /// Removes the checkpoint of a reclaimed snapshot.
    pub fn remove(&self, row: &SnapshotRow) -> Result<()> {
        let home = self.catalog.lock().remove(id(row));
        if matches!(home, Some(Dir::Shared(_))) {
            remove_entry(&self.path(Dir::Own(id(row)))).map_err(fault)?;
        }
        self.remove_unused()
    }

    fn remove_unused(&self) -> Result<()> {
        let unused = self.catalog.lock().take_unused();
        self.remove_all(unused)
    }

    fn remove_all(&self, Unused { dirs, generation }: Unused) -> Result<()> {
        for dir in dirs {
            let catalog = self.catalog.lock();
            if catalog.generation() != generation {
                break;
            }
            let db = self.open.lock().take(dir);
            drop(catalog);
            db.iter().for_each(|db| db.retire());
            // Renamed first: to a read, and to the next start, a half-removed checkpoint would look corrupt.
            let (path, catalog) = (self.path(dir), self.catalog.lock());
            if catalog.generation() != generation {
                break;
            }
            let removed = path.with_added_extension("removed");
            let is_renamed = RealDisk.rename(&path, &removed).is_ok();
            let _unchanged = (!is_renamed).then_some(catalog);
            RealDisk
                .remove_dir_all(if is_renamed { &removed } else { &path })
                .map_err(fault)?;
        }
        Ok(())
    }

    /// Evicts all open checkpoints and abandons the copies, before the directory is replaced.
    pub fn close(&self) {
        let mut catalog = self.catalog.lock();
        catalog.clear();
        self.open.lock().clear();
    }
}

/// No reader needs this large file, and a new OM would receive it once for each checkpoint.
fn remove_options(checkpoint: &Path) -> io::Result<()> {
    for entry in fs::read_dir(checkpoint)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("OPTIONS-") {
            RealDisk.remove_file(&entry.path())?;
        }
    }
    Ok(())
}

/// Removes a directory, a file or a symbolic link, if it exists.
fn remove_entry(path: &Path) -> io::Result<()> {
    match RealDisk.remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => RealDisk.remove_file(path),
        removed => removed,
    }
}

/// The entries of a directory of checkpoints.
#[derive(Default)]
struct Listing {
    /// The complete checkpoints.
    dirs: BTreeSet<Dir>,
    all: HashSet<PathBuf>,
}

fn list(root: &Path) -> Result<Listing> {
    let mut listing = Listing::default();
    if RealDisk.exists(root).map_err(fault)? {
        for entry in RealDisk.list(root).map_err(fault)? {
            let dir = Dir::parse(&entry.name).filter(|_| entry.info.is_dir);
            listing.dirs.extend(dir);
            listing.all.insert(entry.path);
        }
    }
    Ok(listing)
}

/// Returns the id that names the snapshot's checkpoint.
pub fn id(row: &SnapshotRow) -> Uuid {
    Uuid::from_slice(&row.id).unwrap_or_default()
}

/// Returns the id and the index of each snapshot whose checkpoint is needed.
fn kept_snapshots(rows: &Db) -> Result<Vec<(Uuid, u64)>> {
    let live = tables::SNAPSHOT_INFO.scan(rows, &Keys::all(), usize::MAX)?;
    let deleted = tables::SNAPSHOT_DELETED.scan(rows, &Keys::all(), usize::MAX)?;
    let kept = live
        .iter()
        .map(|(_, row)| row)
        .chain(deleted.iter().map(|(_, row)| row));
    Ok(kept.map(|row| (id(row), row.index)).collect())
}
