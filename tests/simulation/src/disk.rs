//! The disk of a host: a [`FaultyDisk`] whose fsyncs take simulated time, so that a crash can interrupt them.

use std::io::{self, IoSlice};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use ozone_disk::{DirEntry, Disk, DiskFile, DiskSpace, FaultyDisk, FileInfo, OpenMode, RealDisk};
use tokio::sync::Notify;

use crate::kernel;

/// The usual limit on the duration of an fsync.
const FAST_SYNC_MS: u64 = 3;
const CAPACITY: u64 = 1 << 40;

#[derive(Debug)]
pub(crate) struct Timing {
    pub(crate) max_sync_ms: AtomicU64,
    pub(crate) sync_started: Notify,
}

impl Timing {
    fn delay_sync(&self) {
        self.sync_started.notify_waiters();
        std::thread::sleep(kernel::up_to_ms(self.max_sync_ms.load(Ordering::Relaxed)));
    }
}

#[derive(Debug)]
pub(crate) struct TimedDisk {
    pub(crate) faulty: Arc<FaultyDisk>,
    pub(crate) timing: Arc<Timing>,
    /// SCM counts the space of datanodes on one device once.
    device: u64,
}

impl TimedDisk {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            device: kernel::below(u64::MAX),
            faulty: FaultyDisk::with_power_cuts(Arc::new(RealDisk)),
            timing: Arc::new(Timing {
                max_sync_ms: FAST_SYNC_MS.into(),
                sync_started: Notify::new(),
            }),
        })
    }

    /// Replaces the values that depend on the real disk or clock.
    fn simulated(&self, info: FileInfo) -> FileInfo {
        FileInfo {
            device: self.device,
            allocated: info.len,
            modified: SystemTime::now(),
            ..info
        }
    }
}

/// Resolves each `..`. Every start spells its directories differently, but [`FaultyDisk`] knows a file by its path.
fn normal(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
        }
    }
    resolved
}

impl Disk for TimedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let (file, timing) = (self.faulty.open(&normal(path), mode)?, self.timing.clone());
        Ok(Arc::new(TimedFile { file, timing }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.faulty.rename(&normal(from), &normal(to))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.faulty.hard_link(&normal(from), &normal(to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.faulty.remove_file(&normal(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.faulty.remove_dir_all(&normal(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.faulty.create_dir_all(&normal(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = self.faulty.list(&normal(dir))?;
        for entry in &mut entries {
            entry.path = dir.join(&entry.name);
            entry.info = self.simulated(entry.info);
        }
        Ok(entries)
    }

    fn metadata(&self, path: &Path) -> io::Result<FileInfo> {
        Ok(self.simulated(self.faulty.metadata(&normal(path))?))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.timing.delay_sync();
        self.faulty.sync_dir(&normal(dir))
    }

    /// The free space of the real disk would make runs differ.
    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        Ok(DiskSpace {
            total: CAPACITY,
            available: CAPACITY,
        })
    }
}

#[derive(Debug)]
struct TimedFile {
    file: Arc<dyn DiskFile>,
    timing: Arc<Timing>,
}

impl DiskFile for TimedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_vectored_at(&self, buffers: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.file.write_vectored_at(buffers, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.timing.delay_sync();
        self.file.sync_data()
    }

    /// Appends a hole, because the zeros of new log segments would be most of the bytes of a run.
    fn zero(&self, offset: u64, length: u64) -> io::Result<()> {
        match offset >= self.file.len()? && length > 0 {
            true => self.file.set_len(offset + length),
            false => self.file.zero(offset, length),
        }
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}
