//! Unsynced directory changes, which a power cut can undo.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::buffered::BufferedFile;
use crate::{Disk, OpenMode};

/// Prefix under which removed and replaced entries are kept until their removal is durable.
const HIDDEN_PREFIX: &str = ".cut-";

pub(super) fn is_hidden(name: &str) -> bool {
    name.starts_with(HIDDEN_PREFIX)
}

enum DirChange {
    Created {
        path: PathBuf,
    },
    CreatedDir {
        path: PathBuf,
    },
    Removed {
        path: PathBuf,
        hidden: PathBuf,
    },
    Renamed {
        from: PathBuf,
        to: PathBuf,
        replaced: Option<PathBuf>,
    },
}

struct UnsyncedChange {
    /// The directory whose fsync makes the change durable.
    dir: PathBuf,
    step: DirChange,
}

/// Open files by path, and the unsynced directory changes in order.
#[derive(Default)]
pub(super) struct Names {
    files: BTreeMap<PathBuf, Arc<BufferedFile>>,
    unsynced: Vec<UnsyncedChange>,
    next_hidden: u64,
}

fn parent(path: &Path) -> PathBuf {
    path.parent().unwrap_or(path).to_path_buf()
}

/// Removes `path`, which may already have been removed with an ancestor.
fn discard(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.metadata(path) {
        Ok(info) if info.is_dir => disk.remove_dir_all(path),
        Ok(_) => disk.remove_file(path),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

impl Names {
    pub(super) fn tracked(&self, path: &Path) -> Option<&Arc<BufferedFile>> {
        self.files.get(path)
    }

    /// Returns the state that all handles of the file at `path` share.
    pub(super) fn track(&mut self, disk: &dyn Disk, path: &Path) -> io::Result<Arc<BufferedFile>> {
        self.files
            .retain(|_, file| Arc::strong_count(file) > 1 || !file.is_clean());
        if let Some(file) = self.files.get(path) {
            return Ok(file.clone());
        }
        let file = Arc::new(BufferedFile::new(disk.open(path, OpenMode::Write)?));
        self.files.insert(path.to_path_buf(), file.clone());
        Ok(file)
    }

    pub(super) fn created(&mut self, path: &Path) {
        self.record(
            parent(path),
            DirChange::Created {
                path: path.to_path_buf(),
            },
        );
    }

    pub(super) fn created_dir(&mut self, path: &Path) {
        self.record(
            parent(path),
            DirChange::CreatedDir {
                path: path.to_path_buf(),
            },
        );
    }

    pub(super) fn linked(&mut self, from: &Path, to: &Path) {
        if let Some(file) = self.files.get(from).cloned() {
            self.files.insert(to.to_path_buf(), file);
        }
        self.created(to);
    }

    fn record(&mut self, dir: PathBuf, step: DirChange) {
        self.unsynced.push(UnsyncedChange { dir, step });
    }

    /// Updates the table of open files after a rename.
    pub(super) fn moved(&mut self, from: &Path, to: &Path) {
        self.untrack(to);
        let inside: Vec<PathBuf> = self
            .files
            .keys()
            .filter(|path| path.starts_with(from))
            .cloned()
            .collect();
        for old in inside {
            let (Some(file), Ok(rest)) = (self.files.remove(&old), old.strip_prefix(from)) else {
                continue;
            };
            let new = if rest.as_os_str().is_empty() {
                to.to_path_buf()
            } else {
                to.join(rest)
            };
            self.files.insert(new, file);
        }
    }

    pub(super) fn untrack(&mut self, path: &Path) {
        self.files.retain(|open, _| !open.starts_with(path));
    }

    fn move_to_hidden(&mut self, disk: &dyn Disk, path: &Path) -> io::Result<PathBuf> {
        self.next_hidden += 1;
        let hidden = parent(path).join(format!("{HIDDEN_PREFIX}{}", self.next_hidden));
        disk.rename(path, &hidden)?;
        self.moved(path, &hidden);
        Ok(hidden)
    }

    /// Removes `path` in a way that can be undone.
    pub(super) fn hide(&mut self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        let hidden = self.move_to_hidden(disk, path)?;
        self.record(
            parent(path),
            DirChange::Removed {
                path: path.to_path_buf(),
                hidden,
            },
        );
        Ok(())
    }

    /// Renames in a way that can be undone.
    pub(super) fn rename(&mut self, disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
        disk.metadata(from)?;
        let replaced = match disk.exists(to)? {
            true => Some(self.move_to_hidden(disk, to)?),
            false => None,
        };
        disk.rename(from, to)?;
        self.moved(from, to);
        let step = DirChange::Renamed {
            from: from.to_path_buf(),
            to: to.to_path_buf(),
            replaced,
        };
        self.record(parent(to), step);
        Ok(())
    }

    /// Simulates the fsync of a directory.
    pub(super) fn sync_dir(&mut self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let (synced, rest) = std::mem::take(&mut self.unsynced)
            .into_iter()
            .partition(|u| u.dir == dir);
        self.unsynced = rest;
        synced
            .into_iter()
            .try_for_each(|u: UnsyncedChange| self.commit(disk, u.step))
    }

    fn commit(&mut self, disk: &dyn Disk, step: DirChange) -> io::Result<()> {
        let (DirChange::Removed { hidden, .. }
        | DirChange::Renamed {
            replaced: Some(hidden),
            ..
        }) = step
        else {
            return Ok(());
        };
        self.untrack(&hidden);
        discard(disk, &hidden)
    }

    /// Simulates a power cut. Files lose unsynced data. In each directory a random prefix of the changes survives (none
    /// without `rng`), and the rest is undone.
    pub(super) fn cut(&mut self, disk: &dyn Disk, rng: &mut Option<StdRng>) -> io::Result<()> {
        for file in std::mem::take(&mut self.files).into_values() {
            file.cut(rng)?;
        }
        let unsynced = std::mem::take(&mut self.unsynced);
        let mut keep: BTreeMap<PathBuf, usize> = BTreeMap::new();
        for u in &unsynced {
            *keep.entry(u.dir.clone()).or_default() += 1;
        }
        for count in keep.values_mut() {
            *count = rng.as_mut().map_or(0, |rng| rng.random_range(0..=*count));
        }
        let mut undo = Vec::new();
        for u in unsynced {
            match keep.get_mut(&u.dir) {
                Some(left) if *left > 0 => {
                    *left -= 1;
                    self.commit(disk, u.step)?;
                }
                _ => undo.push(u.step),
            }
        }
        undo.into_iter()
            .rev()
            .try_for_each(|step| undo_change(disk, step))
    }
}

fn undo_change(disk: &dyn Disk, step: DirChange) -> io::Result<()> {
    match step {
        DirChange::Created { path } | DirChange::CreatedDir { path } => discard(disk, &path),
        DirChange::Removed { path, hidden } => restore(disk, &hidden, &path),
        DirChange::Renamed { from, to, replaced } => {
            restore(disk, &to, &from)?;
            replaced.map_or(Ok(()), |hidden| restore(disk, &hidden, &to))
        }
    }
}

/// Renames `from`, unless it disappeared when the creation of an ancestor was undone.
fn restore(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    match disk.rename(from, to) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}
