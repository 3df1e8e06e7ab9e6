//! Describes the machine and measures its disk, for the report header.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::stat::{major, minor};
use nix::sys::utsname::uname;
use ozone_disk::{Disk, OpenMode, RealDisk};
use procfs::{CpuInfo, Current, Meminfo};

use crate::args::{RunArgs, Sizes};
use crate::error::{Result, io_error};
use crate::targets::cold_cache_method;

/// Bytes written per fdatasync.
const WRITE_SIZE: usize = 256;
/// Size of the overwritten file in bytes.
const FILE_SIZE: u64 = 8 << 20;
/// See the kernel's `Documentation/block/stat.rst`.
const FLUSHES_FIELD: usize = 15;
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

/// Describes the machine and the disk that contains `dir`.
pub(crate) fn hardware(dir: &Path) -> Result<String> {
    let rate = fdatasync_rate(dir, SYNC_TIME)?;
    let kernel = uname().map_err(|e| io_error("get the kernel version for", dir)(e.into()))?;
    let (filesystem, device) = filesystem_of(dir)?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let gib = Meminfo::current()?.mem_total as f64 / f64::from(1 << 30);
    Ok([
        format!(
            "machine      {}, {cores} cores, {gib:.1} GiB of memory, Linux {}",
            CpuInfo::current()?.model_name(0).unwrap_or("unknown"),
            kernel.release().display()
        ),
        format!("disk         {filesystem} on {device}: {rate:.0} fdatasync/s"),
    ]
    .join("\n"))
}

/// Describes the conditions of the workloads that run without a network.
pub(crate) fn conditions(args: &RunArgs, sizes: &Sizes) -> String {
    [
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
    .join("\n")
}

/// Returns the number of cache flushes of the disk that contains `dir`, if it is a block device.
pub(crate) fn disk_flushes(dir: &Path) -> Option<f64> {
    let device = std::fs::metadata(dir).ok()?.dev();
    let mut disk = PathBuf::from(format!(
        "/sys/dev/block/{}:{}",
        major(device),
        minor(device)
    ));
    if disk.join("partition").exists() {
        disk.push("..");
    }
    let fields = std::fs::read_to_string(disk.join("stat")).ok()?;
    fields.split_whitespace().nth(FLUSHES_FIELD)?.parse().ok()
}

/// Returns the type and device of the filesystem that contains `dir`.
fn filesystem_of(dir: &Path) -> Result<(String, String)> {
    let dir = dir.canonicalize().map_err(io_error("find", dir))?;
    let holders = procfs::mounts()?
        .into_iter()
        .filter(|mount| dir.starts_with(&mount.fs_file));
    // If mounts are stacked on one path, the last is visible. `max_by_key` returns the last of equal elements.
    let visible = holders.max_by_key(|mount| mount.fs_file.len());
    Ok(visible
        .map(|mount| (mount.fs_vfstype, mount.fs_spec))
        .unwrap_or_default())
}
