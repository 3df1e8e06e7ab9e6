//! The mapping from the blocks of a container to files.

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ozone_disk::{Disk, DiskFile, OpenMode};
use parking_lot::Mutex;

/// The block files of one container. All methods are blocking.
pub trait ContainerLayout: Send + Sync + Debug {
    /// Opens a block file for writing, creating it if needed.
    fn create_block(&self, local: i64) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens a block file for reading. Returns `None` if the file does not exist.
    fn open_block(&self, local: i64) -> io::Result<Option<Arc<dyn DiskFile>>>;

    /// Opens a block file for writing. Returns `None` if the file does not exist.
    fn modify_block(&self, local: i64) -> io::Result<Option<Arc<dyn DiskFile>>>;

    /// Makes the directory entries of all block files created so far durable.
    fn sync_dir(&self) -> io::Result<()>;

    /// Removes a block file and returns its length, or 0 if the file does not exist.
    fn remove_block(&self, local: i64) -> io::Result<u64>;

    /// Returns the file length, including uncommitted data, or `None` if the file does not exist.
    fn stored_len(&self, local: i64) -> io::Result<Option<u64>>;

    /// Returns the path of a block file, which need not exist.
    fn path(&self, local: i64) -> PathBuf;

    /// Returns the local ids of all block files.
    fn list_blocks(&self) -> io::Result<Vec<i64>>;
}

/// Apache Ozone's layout: `chunks/<localID>.block`, one file for each block.
#[derive(Debug)]
pub struct FilePerBlock {
    disk: Arc<dyn Disk>,
    chunks: PathBuf,
    dir_sync: GroupSync,
}

impl FilePerBlock {
    /// Creates the layout over the directory `chunks`.
    pub fn new(disk: Arc<dyn Disk>, chunks: PathBuf) -> Self {
        Self {
            disk,
            chunks,
            dir_sync: GroupSync::default(),
        }
    }
}

fn none_if_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

impl ContainerLayout for FilePerBlock {
    fn path(&self, local: i64) -> PathBuf {
        self.chunks.join(format!("{local}.block"))
    }

    fn create_block(&self, local: i64) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(&self.path(local), OpenMode::OpenOrCreate)
    }

    fn open_block(&self, local: i64) -> io::Result<Option<Arc<dyn DiskFile>>> {
        none_if_missing(self.disk.open(&self.path(local), OpenMode::Read))
    }

    fn modify_block(&self, local: i64) -> io::Result<Option<Arc<dyn DiskFile>>> {
        none_if_missing(self.disk.open(&self.path(local), OpenMode::Write))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.dir_sync.run(|| self.disk.sync_dir(&self.chunks))
    }

    fn remove_block(&self, local: i64) -> io::Result<u64> {
        let path = self.path(local);
        let Some(info) = none_if_missing(self.disk.metadata(&path))? else {
            return Ok(0);
        };
        none_if_missing(self.disk.remove_file(&path))?;
        Ok(info.len)
    }

    fn stored_len(&self, local: i64) -> io::Result<Option<u64>> {
        Ok(none_if_missing(self.disk.metadata(&self.path(local)))?.map(|info| info.len))
    }

    fn list_blocks(&self) -> io::Result<Vec<i64>> {
        let entries = self.disk.list(&self.chunks)?;
        let local = |name: &str| name.strip_suffix(".block")?.parse().ok();
        Ok(entries
            .iter()
            .filter_map(|entry| local(&entry.name))
            .collect())
    }
}

/// Group commit: one run of an operation, such as a directory fsync, serves all callers that arrived before it started.
#[derive(Debug, Default)]
pub struct GroupSync {
    requested: Mutex<u64>,
    done: Mutex<u64>,
}

impl GroupSync {
    /// Returns once `work` has run completely after the start of this call, on this thread or another.
    pub fn run(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let ticket = {
            let mut requested = self.requested.lock();
            *requested += 1;
            *requested
        };
        let mut done = self.done.lock();
        if *done >= ticket {
            return Ok(());
        }
        let covers = *self.requested.lock();
        work()?;
        *done = covers;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use ozone_disk::RealDisk;

    use super::*;

    #[test]
    fn blocks_are_files_that_can_be_listed_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let layout = FilePerBlock::new(Arc::new(RealDisk), dir.path().to_path_buf());
        assert!(layout.open_block(5).unwrap().is_none());
        layout.create_block(5).unwrap().write_at(b"abc", 0).unwrap();
        layout.create_block(5).unwrap();
        layout.sync_dir().unwrap();
        assert_eq!(layout.stored_len(5).unwrap(), Some(3));
        assert_eq!(layout.list_blocks().unwrap(), [5]);
        assert_eq!(layout.remove_block(5).unwrap(), 3);
        assert_eq!(layout.remove_block(5).unwrap(), 0);
        assert_eq!(layout.stored_len(5).unwrap(), None);
    }

    #[test]
    fn concurrent_callers_share_one_sync() {
        let (sync, runs, start) = (GroupSync::default(), AtomicUsize::new(0), Barrier::new(9));
        std::thread::scope(|scope| {
            let first = sync.done.lock();
            for _ in 0..8 {
                scope.spawn(|| {
                    start.wait();
                    let work = || {
                        runs.fetch_add(1, Ordering::SeqCst);
                        Ok(())
                    };
                    sync.run(work).unwrap();
                });
            }
            start.wait();
            while *sync.requested.lock() < 8 {
                std::thread::yield_now();
            }
            drop(first);
        });
        assert_eq!(runs.load(Ordering::SeqCst), 1);
    }

    #[test]
    fn the_next_caller_retries_a_failed_sync() {
        let sync = GroupSync::default();
        assert!(sync.run(|| Err(io::Error::other("no"))).is_err());
        let mut ran = false;
        sync.run(|| {
            ran = true;
            Ok(())
        })
        .unwrap();
        assert!(ran);
    }
}
