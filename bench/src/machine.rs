//! Describes the machine and measures its disk, for the report header.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::utsname::uname;
use ozone_common::disk::{Disk, OpenMode, RealDisk};

use crate::args::{RunArgs, Sizes};
use crate::error::{Result, io_error};
use crate::targets::cold_cache_method;

/// Bytes written per fdatasync.
const WRITE_SIZE: usize = 256;
/// Size of the overwritten file in bytes.
const FILE_SIZE: u64 = 8 << 20;
/// Duration of the fdatasync measurement.
const SYNC_TIME: Duration = Duration::from_secs(1);

/// Returns fdatasyncs per second for one thread that overwrites a preallocated file in `dir`.
pub(crate) fn fdatasync_rate(dir: &Path, time: Duration) -> Result<f64> {
    let path = dir.join("fdatasync");
    let rate = || -> std::io::Result<f64> {
        let file = RealDisk.open(&path, OpenMode::Truncate)?;
        file.zero(0, FILE_SIZE)?;
        file.sync_data()?;
        let block = [1; WRITE_SIZE];
        let (start, mut count) = (Instant::now(), 0);
        while start.elapsed() < time {
            file.write_at(&block, count * WRITE_SIZE as u64 % FILE_SIZE)?;
            file.sync_data()?;
            count += 1;
        }
        let rate = count as f64 / start.elapsed().as_secs_f64();
        RealDisk.remove_file(&path)?;
        Ok(rate)
    };
    rate().map_err(io_error("measure fdatasync with", &path))
}

/// Returns a field of /proc/meminfo in KiB.
pub(crate) fn memory_field(name: &str) -> Result<u64> {
    let text = field("/proc/meminfo", name)?;
    let number = text
        .split_whitespace()
        .next()
        .and_then(|kib| kib.parse().ok());
    let unknown = || std::io::Error::other(format!("no number in {name}"));
    number.ok_or_else(|| io_error("read memory from", Path::new("/proc/meminfo"))(unknown()))
}

/// Builds the report header.
pub(crate) fn header(dir: &Path, args: &RunArgs, sizes: &Sizes) -> Result<String> {
    let rate = fdatasync_rate(dir, SYNC_TIME)?;
    let kernel = uname().map_err(|e| io_error("get the kernel version for", dir)(e.into()))?;
    let (filesystem, device) = filesystem_of(dir)?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let gib = memory_field("MemTotal")? as f64 / f64::from(1 << 20);
    Ok([
        format!(
            "machine      {}, {cores} cores, {gib:.1} GiB of memory, Linux {}",
            field("/proc/cpuinfo", "model name")?,
            kernel.release().display()
        ),
        format!("disk         {filesystem} on {device}: {rate:.0} fdatasync/s"),
        "fsync        on: fsynced data is durable. Other changes follow within seconds, on the mount as on the raw disk".to_owned(),
        format!(
            "cluster      replication {}, datanodes {}, one process with the mount",
            args.replication.name(),
            args.datanodes()
        ),
        "floor        in-memory FUSE filesystem; the kernel caches names and attributes".to_owned(),
        format!("cold         {}", cold_cache_method()),
        format!(
            "build        cargo profile {}, opt-level {}",
            env!("BENCH_PROFILE"),
            env!("BENCH_OPT_LEVEL")
        ),
        format!(
            "amounts      {} MiB, {} durable, {} plain files, trees of {}, {} objects; medians of rounds: {}",
            sizes.file_mib,
            sizes.durable_files,
            sizes.plain_files,
            sizes.tree_files,
            sizes.objects,
            sizes.rounds
        ),
    ]
    .join("\n"))
}

/// Returns the value of the first line that starts with `name`.
fn field(path: &str, name: &str) -> Result<String> {
    let path = Path::new(path);
    let text = fs::read_to_string(path).map_err(io_error("read", path))?;
    let line = text.lines().find(|line| line.starts_with(name));
    let value = line.and_then(|line| line.split_once(':'));
    Ok(value
        .map_or("unknown", |(_, value)| value.trim())
        .to_owned())
}

/// Returns the type and device of the filesystem that contains `dir`.
fn filesystem_of(dir: &Path) -> Result<(String, String)> {
    let dir = dir.canonicalize().map_err(io_error("find", dir))?;
    let table = Path::new("/proc/self/mounts");
    let text = fs::read_to_string(table).map_err(io_error("read", table))?;
    let holds = |line: &&str| {
        let mounted = line.split(' ').nth(1);
        mounted.is_some_and(|path| dir.starts_with(path))
    };
    let length = |line: &&str| line.split(' ').nth(1).map_or(0, str::len);
    // If mounts are stacked on one path, the last is visible. `max_by_key` returns the last of equal elements.
    let line = text.lines().filter(holds).max_by_key(length);
    let mut words = line.unwrap_or_default().split(' ');
    let device = words.next().unwrap_or_default().to_owned();
    Ok((words.nth(1).unwrap_or("unknown").to_owned(), device))
}
