//! The system calls of the workloads. Writes end with an fsync, and reads compare all content. Each workload returns the
//! amount that it has done.

use std::fs::{self, File, FileTimes, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use nix::sys::stat::fstat;
use ozone_tests::content;
use parking_lot::Mutex;
use rand::seq::index::sample;

use crate::error::{BenchError, Result, io_error};

const MIB: usize = 1 << 20;
const PAGE: usize = 4 << 10;
const FILES_PER_DIRECTORY: usize = 50;
const READERS: usize = 8;
/// The size of a record in the "hard" pattern of the IOR benchmark.
const RECORD: usize = 47_008;
/// Pages that are read from each MiB of a stream, on average.
const RANDOM_READS_PER_MIB: usize = 4;

static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| content::bytes(1, 2 * MIB));

/// Generates the content, so that no measurement includes that.
pub(super) fn prepare() {
    LazyLock::force(&NOISE);
}

/// Returns the content of file or block `n`.
fn noise(n: usize, length: usize) -> &'static [u8] {
    &NOISE[n % MIB..][..length]
}

fn verify(path: &Path, block: usize, found: &[u8], expected: &[u8]) -> Result<()> {
    if found == expected {
        return Ok(());
    }
    Err(BenchError::DataMismatch {
        path: path.to_owned(),
        block: block as u64,
    })
}

pub(super) fn verify_file(path: &Path, expected: &[u8]) -> Result<()> {
    let found = fs::read(path).map_err(io_error("read", path))?;
    verify(path, 0, &found, expected)
}

fn fsync(path: &Path) -> Result<()> {
    File::open(path)
        .and_then(|file| file.sync_all())
        .map_err(io_error("fsync", path))
}

pub(super) fn create_dir(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(io_error("create", path))
}

fn list(dir: &Path) -> Result<Vec<PathBuf>> {
    let paths =
        fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(io_error("list", dir))
}

/// Runs `work` for each item, on a thread of its own.
pub(super) fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = items
            .into_iter()
            .map(|item| scope.spawn(move || work(item)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().map_err(|_| BenchError::Panicked)?)
            .collect()
    })
}

/// Numbered files of one size, in numbered directories.
pub(super) struct Tree {
    top: PathBuf,
    size: usize,
}

impl Tree {
    /// Files of 4 KiB.
    pub(super) fn sources(top: PathBuf) -> Self {
        Self { top, size: PAGE }
    }

    /// Files of 100 KB.
    pub(super) fn images(top: PathBuf) -> Self {
        Self { top, size: 100_000 }
    }

    fn directory(&self, n: usize) -> PathBuf {
        self.top.join((n / FILES_PER_DIRECTORY).to_string())
    }

    fn file(&self, n: usize) -> PathBuf {
        self.directory(n).join(n.to_string())
    }

    /// Creates the directories for `count` files.
    pub(super) fn create_directories(&self, count: usize) -> Result<()> {
        (0..count)
            .step_by(FILES_PER_DIRECTORY)
            .try_for_each(|n| create_dir(&self.directory(n)))?;
        fsync(&self.top)
    }

    /// Creates files with the calls of `tar x`, and stops early after `limit`.
    pub(super) fn unpack(
        &self,
        numbers: impl Iterator<Item = usize>,
        limit: Duration,
    ) -> Result<usize> {
        let start = Instant::now();
        let time = UNIX_EPOCH + Duration::from_secs(1_000_000_000);
        let (mut count, mut directory) = (0, None);
        for n in numbers {
            if directory != Some(n / FILES_PER_DIRECTORY) {
                directory = Some(n / FILES_PER_DIRECTORY);
                create_dir(&self.directory(n))?;
            }
            let path = self.file(n);
            let create = || {
                let mut file = File::options()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(&path)?;
                file.write_all(noise(n, self.size))?;
                file.set_times(FileTimes::new().set_accessed(time).set_modified(time))?;
                file.set_permissions(Permissions::from_mode(0o644))?;
                nix::unistd::close(file).map_err(io::Error::from)
            };
            create().map_err(io_error("create", &path))?;
            count += 1;
            if start.elapsed() > limit {
                break;
            }
        }
        fsync(&self.top)?;
        Ok(count)
    }

    /// Reads a file with the calls of `cat`.
    fn read_file(&self, n: usize) -> Result<()> {
        let path = self.file(n);
        let mut buffer = vec![0; self.size + 1];
        let mut read = || -> io::Result<usize> {
            let mut file = File::open(&path)?;
            fstat(&file)?;
            let mut length = 0;
            while let more @ 1.. = file.read(&mut buffer[length..])? {
                length += more;
            }
            Ok(length)
        };
        let length = read().map_err(io_error("read", &path))?;
        verify(&path, 0, &buffer[..length], noise(n, self.size))
    }

    /// Reads the files in the order of the listings.
    pub(super) fn read(&self, expected: usize) -> Result<usize> {
        let number = |path: &PathBuf| path.file_name()?.to_str()?.parse::<usize>().ok();
        let mut found = 0;
        for directory in list(&self.top)? {
            for n in list(&directory)?.iter().filter_map(number) {
                self.read_file(n)?;
                found += 1;
            }
        }
        if found != expected {
            return Err(BenchError::EntryCount {
                path: self.top.clone(),
                found,
                expected,
            });
        }
        Ok(found)
    }

    /// Reads the files in random order, with several threads and without a listing.
    pub(super) fn read_shuffled(&self, count: usize) -> Result<usize> {
        let order = Mutex::new(sample(&mut content::seeded(2), count, count).into_iter());
        in_parallel(0..READERS, |_| {
            std::iter::from_fn(|| order.lock().next()).try_for_each(|n| self.read_file(n))
        })?;
        Ok(count)
    }

    pub(super) fn remove(&self) -> Result<()> {
        fs::remove_dir_all(&self.top).map_err(io_error("remove", &self.top))?;
        self.top.parent().map_or(Ok(()), fsync)
    }
}

/// Appends each line with a call of its own.
pub(super) fn append_lines(path: &Path, lines: &[String]) -> Result<usize> {
    let append = || {
        let mut file = File::options().append(true).create(true).open(path)?;
        for line in lines {
            file.write_all(line.as_bytes())?;
        }
        file.sync_all()
    };
    append().map_err(io_error("append to", path))?;
    Ok(lines.len())
}

/// Writes `count` records to one file, with a writer for each of its `paths`. All have the file open until the end.
pub(super) fn write_strided(paths: &[PathBuf], count: usize) -> Result<usize> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    let mut files = Vec::new();
    for path in paths {
        files.push(options.open(path).map_err(io_error("open", path))?);
    }
    in_parallel(files.iter().enumerate(), |(rank, file)| {
        (rank..count)
            .step_by(paths.len())
            .try_for_each(|n| file.write_all_at(noise(n, RECORD), (n * RECORD) as u64))
            .and_then(|()| file.sync_all())
            .map_err(io_error("write", &paths[rank]))
    })?;
    Ok(count)
}

pub(super) fn read_strided(path: &Path, count: usize) -> Result<()> {
    let records = Vec::from_iter((0..count).map(|n| noise(n, RECORD)));
    verify_file(path, &records.concat())
}

/// Appends `count` records of `bytes` to the open `path`, each with an fsync.
pub(super) fn append_durably(
    mut file: &File,
    path: &Path,
    bytes: usize,
    count: usize,
) -> Result<usize> {
    (0..count)
        .try_for_each(|n| {
            file.write_all(noise(n, bytes))
                .and_then(|()| file.sync_all())
        })
        .map_err(io_error("append to", path))?;
    Ok(count)
}

pub(super) fn read_appends(path: &Path, bytes: usize, count: usize) -> Result<()> {
    let records = Vec::from_iter((0..count).map(|n| noise(n, bytes)));
    verify_file(path, &records.concat())
}

/// Counts up to `count`, and stops early after `limit`.
fn count_within(count: usize, limit: Duration) -> impl Iterator<Item = usize> {
    let start = Instant::now();
    (0..count).take_while(move |n| *n == 0 || start.elapsed() < limit)
}

/// Writes `mib` MiB, and stops early after `limit`.
pub(super) fn write_stream(path: &Path, mib: usize, limit: Duration) -> Result<usize> {
    let mut file = File::create(path).map_err(io_error("create", path))?;
    let mut written = 0;
    for n in count_within(mib, limit) {
        file.write_all(noise(n, MIB))
            .map_err(io_error("write", path))?;
        written += 1;
    }
    file.sync_all().map_err(io_error("fsync", path))?;
    Ok(written)
}

/// Reads `mib` MiB, and stops early after `limit`.
pub(super) fn read_stream(path: &Path, mib: usize, limit: Duration) -> Result<usize> {
    let file = File::open(path).map_err(io_error("open", path))?;
    read_pieces(&file, path, MIB, count_within(mib, limit))
}

pub(super) fn read_random_pages(path: &Path, mib: usize) -> Result<usize> {
    let file = File::open(path).map_err(io_error("open", path))?;
    let pages = random_pages(mib, mib * RANDOM_READS_PER_MIB);
    read_pages(&file, path, pages.into_iter())
}

/// Returns the numbers of `count` different pages of a stream.
pub(super) fn random_pages(mib: usize, count: usize) -> Vec<usize> {
    sample(&mut content::seeded(3), mib * MIB / PAGE, count).into_vec()
}

/// Reads pages of the open stream `path`.
pub(super) fn read_pages(
    file: &File,
    path: &Path,
    pages: impl Iterator<Item = usize>,
) -> Result<usize> {
    read_pieces(file, path, PAGE, pages)
}

fn read_pieces(
    file: &File,
    path: &Path,
    size: usize,
    pieces: impl Iterator<Item = usize>,
) -> Result<usize> {
    let (mut count, mut buffer) = (0, vec![0; size]);
    for offset in pieces.map(|piece| piece * size) {
        file.read_exact_at(&mut buffer, offset as u64)
            .map_err(io_error("read", path))?;
        let block = offset / MIB;
        verify(
            path,
            block,
            &buffer,
            &noise(block, MIB)[offset % MIB..][..size],
        )?;
        count += 1;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_or_missing_file_fails_the_read() {
        let dir = tempfile::tempdir().unwrap();
        let tree = Tree::sources(dir.path().join("tree"));
        assert_eq!(tree.unpack(0..60, Duration::MAX).unwrap(), 60);
        assert_eq!(tree.read(60).unwrap(), 60);
        fs::copy(tree.file(1), tree.file(55)).unwrap();
        assert!(matches!(
            tree.read_shuffled(60),
            Err(BenchError::DataMismatch { .. })
        ));
        fs::remove_file(tree.file(55)).unwrap();
        assert!(matches!(
            tree.read(60),
            Err(BenchError::EntryCount { found: 59, .. })
        ));
    }
}
