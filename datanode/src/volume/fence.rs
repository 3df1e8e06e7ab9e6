//! Fences the paths of a volume whose disk has left. They then lead to a bare mount point, or to another disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_disk::{DirEntry, Disk, DiskFile, DiskSpace, FileInfo, OpenMode};

use super::stall::Watchdog;

pub(super) const DISPLACED: &str = "the disk was unmounted, emptied or exchanged";

/// A disk that fails all calls once the volume has been found absent.
#[derive(Debug)]
pub(super) struct FencedDisk {
    below: Arc<dyn Disk>,
    /// Directories are created only below this one.
    root: PathBuf,
    /// A directory with the storage id in its path, which no other disk has.
    marker: PathBuf,
    device: u64,
    displaced: AtomicBool,
    /// The creation of a container syncs several directories. Each counts as progress.
    creations: Arc<Watchdog>,
}

impl FencedDisk {
    /// Blocking.
    pub(super) fn new(
        below: Arc<dyn Disk>,
        root: PathBuf,
        marker: PathBuf,
        creations: Arc<Watchdog>,
    ) -> io::Result<Self> {
        Ok(Self {
            device: below.metadata(&marker)?.device,
            below,
            root,
            marker,
            creations,
            displaced: AtomicBool::new(false),
        })
    }

    pub(super) fn is_displaced(&self) -> bool {
        self.displaced.load(Ordering::Acquire)
    }

    pub(super) fn mark_displaced(&self) {
        self.displaced.store(true, Ordering::Release);
    }

    fn check(&self) -> io::Result<()> {
        match self.below.metadata(&self.marker) {
            Ok(info) if info.device == self.device && !self.is_displaced() => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => {
                self.mark_displaced();
                Err(io::Error::other(DISPLACED))
            }
        }
    }

    fn fenced<T>(&self, call: impl FnOnce(&dyn Disk) -> io::Result<T>) -> io::Result<T> {
        self.check()?;
        // A disk that leaves during the call must not pass for a missing file.
        call(&*self.below).or_else(|error| self.check().and(Err(error)))
    }
}

impl Disk for FencedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.fenced(|disk| disk.open(path, mode))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fenced(|disk| disk.rename(from, to))
    }

    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fenced(|disk| disk.copy(from, to))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fenced(|disk| disk.hard_link(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.fenced(|disk| disk.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.fenced(|disk| disk.remove_dir_all(path))
    }

    /// Creates one level at a time, so that an unmount after the check leaves the mount point empty.
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let levels: Vec<_> = path
            .ancestors()
            .take_while(|dir| !self.root.starts_with(dir))
            .collect();
        self.fenced(|disk| levels.iter().rev().try_for_each(|dir| disk.create_dir(dir)))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.fenced(|disk| disk.list(dir))
    }

    fn metadata(&self, path: &Path) -> io::Result<FileInfo> {
        self.fenced(|disk| disk.metadata(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.fenced(|disk| disk.sync_dir(dir))
            .inspect(|()| self.creations.note_progress())
    }

    /// Not fenced: it runs for every chunk, and changes nothing.
    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.below.space(path)
    }
}
