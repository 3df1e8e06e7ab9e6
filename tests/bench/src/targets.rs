//! The targets of the filesystem workloads: the raw disk, the mount of a cluster on the same disk, and the in-memory
//! filesystem.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::unistd::syncfs;
use ozone_tests::{Cluster, ClusterOptions};
use procfs::{Current, Meminfo};

use crate::args::RunArgs;
use crate::error::{BenchError, Result, io_error};
use crate::measure::Requests;

/// Writing 3 evicts clean pages, dentries and inodes.
const DROP_CACHES: &str = "/proc/sys/vm/drop_caches";

/// Identifies a target, in column order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetKind {
    Raw,
    Mount,
    Floor,
}

impl TargetKind {
    pub(crate) const ALL: [Self; 3] = [Self::Raw, Self::Mount, Self::Floor];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Mount => "mount",
            Self::Floor => "floor",
        }
    }
}

pub(crate) struct Targets {
    /// The directory on the measured disk that holds the raw target's and the cluster's data.
    disk: PathBuf,
    raw: PathBuf,
    cluster: Cluster,
    bucket: PathBuf,
    floor: Floor,
}

impl Targets {
    /// Starts the cluster and the in-memory filesystem, with all data in `disk`.
    pub(crate) fn start(disk: &Path, args: &RunArgs) -> Result<Self> {
        let raw = disk.join("raw");
        fs::create_dir(&raw).map_err(io_error("create", &raw))?;
        let cluster = Cluster::start(ClusterOptions {
            datanodes: args.datanodes(),
            replication: Some(args.replication.name()),
            dir: Some(disk.join("cluster")),
            ..ClusterOptions::single_replica()
        });
        let bucket = cluster.bucket("vol", "bench");
        let floor = Floor::start(&disk.join("memfs"))?;
        Ok(Self {
            disk: disk.to_owned(),
            raw,
            cluster,
            bucket,
            floor,
        })
    }

    /// Creates an empty working directory on a target.
    pub(crate) fn create_work_dir(&self, kind: TargetKind) -> Result<PathBuf> {
        let root = match kind {
            TargetKind::Raw => &self.raw,
            TargetKind::Mount => &self.bucket,
            TargetKind::Floor => &self.floor.mountpoint,
        };
        if kind == TargetKind::Mount {
            self.cluster.await_delegation(root);
        }
        let dir = root.join("work");
        fs::create_dir(&dir).map_err(io_error("create", &dir))?;
        Ok(dir)
    }

    /// Returns the mount's requests since the cluster last started.
    pub(crate) fn requests(&self) -> Requests {
        let counters = [
            "fs_request_seconds_count",
            "om_requests_total",
            "fs_batch_changes_count",
            "raft_log_fsyncs_total",
        ];
        counters.map(|name| self.cluster.metric_sum(name) as f64)
    }

    /// Flushes pending writes, so that they do not slow down the next workload.
    pub(crate) fn sync_disk(&self) -> Result<()> {
        let synced = File::open(&self.bucket).and_then(|bucket| bucket.sync_all());
        synced.map_err(io_error("sync", &self.bucket))?;
        sync_disk(&self.disk)
    }

    /// Forces the next read of `file` to go to the disk. Drops the kernel's caches; for the mount, also restarts the
    /// cluster.
    pub(crate) fn evict_caches(&mut self, kind: TargetKind, file: &Path) -> Result<()> {
        self.sync_disk()?;
        match kind {
            TargetKind::Mount => {
                self.cluster.stop();
                self.cluster.restart();
                // Drop the caches after the restart, which also reads from the disk.
                drop_caches(&[self.cluster.dir()])?;
            }
            TargetKind::Raw | TargetKind::Floor => drop_caches(&[file])?,
        }
        touch_memory(fs::metadata(file).map_err(io_error("stat", file))?.len())
    }
}

/// Flushes the pending writes of the filesystem that contains `dir`.
pub(crate) fn sync_disk(dir: &Path) -> Result<()> {
    let opened = File::open(dir).map_err(io_error("open", dir))?;
    syncfs(opened).map_err(|e| io_error("sync", dir)(e.into()))
}

/// Describes how caches are dropped, for the report header.
pub(crate) fn cold_cache_method() -> &'static str {
    match nix::unistd::Uid::effective().is_root() {
        true => "cluster restarted, kernel caches dropped, memory pre-faulted",
        false => "cluster restarted, its files' pages evicted (not root), memory pre-faulted",
    }
}

/// Drops all kernel caches. Without root, evicts only the pages of `paths`.
pub(crate) fn drop_caches(paths: &[&Path]) -> Result<()> {
    if nix::unistd::Uid::effective().is_root() {
        let path = Path::new(DROP_CACHES);
        return fs::write(path, "3").map_err(io_error("write", path));
    }
    paths.iter().try_for_each(|path| evict_pages(path))
}

/// Touches as much memory as reading `length` bytes may need. A hypervisor reclaims memory that has been idle for a few
/// seconds, so the result would otherwise depend on the preceding idle time.
pub(crate) fn touch_memory(length: u64) -> Result<()> {
    let free = Meminfo::current()?.mem_available.unwrap_or(0);
    let bytes = usize::try_from((3 * length).min(free / 2)).unwrap_or(usize::MAX);
    std::hint::black_box(vec![1_u8; bytes]);
    Ok(())
}

/// Evicts the pages of all files below `path`.
pub(crate) fn evict_pages(path: &Path) -> Result<()> {
    if path.is_dir() {
        let entries = fs::read_dir(path).map_err(io_error("list", path))?;
        for entry in entries {
            let entry = entry.map_err(io_error("list", path))?;
            evict_pages(&entry.path())?;
        }
        return Ok(());
    }
    if !path.is_file() {
        return Ok(());
    }
    let file = File::open(path).map_err(io_error("open", path))?;
    let advice = PosixFadviseAdvice::POSIX_FADV_DONTNEED;
    posix_fadvise(&file, 0, 0, advice).map_err(|e| io_error("evict pages of", path)(e.into()))
}

/// The in-memory filesystem. Like the cluster, it runs in a separate process.
struct Floor {
    child: Child,
    mountpoint: PathBuf,
}

impl Floor {
    fn start(mountpoint: &Path) -> Result<Self> {
        fs::create_dir(mountpoint).map_err(io_error("create", mountpoint))?;
        let program =
            std::env::current_exe().map_err(io_error("find", Path::new("ozone-bench")))?;
        let mut child = Command::new(&program)
            .arg("memfs")
            .arg(mountpoint)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Shield the child from Ctrl-C. It unmounts when its stdin is closed.
            .process_group(0)
            .spawn()
            .map_err(io_error("start", &program))?;
        let mut line = String::new();
        if let Some(stdout) = child.stdout.take() {
            let read = BufReader::new(stdout).read_line(&mut line);
            read.map_err(io_error("read from", &program))?;
        }
        let floor = Self {
            child,
            mountpoint: mountpoint.to_owned(),
        };
        match line.trim() {
            "mounted" => Ok(floor),
            _ => Err(BenchError::Floor),
        }
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        // Waiting for a spawned child cannot fail.
        let _ = self.child.wait();
    }
}
