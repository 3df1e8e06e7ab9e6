//! The totals that each keepalive takes to the OM, so that a mount needs no port for its metrics. Like all metrics, they
//! belong to the process.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use ozone_client::model::grants::{MAX_RECOVERED_PATH_BYTES, MAX_RECOVERED_PATHS};
use ozone_client::proto::{CallTimes, MountCounts, RecoveredFiles};
use ozone_telemetry::metric::{self, LATENCY_BOUNDS, MOUNT_CALLS, ProcessUsage};
use parking_lot::Mutex;

/// The doctor names recovered files until this long after the last one.
const RECOVERED_TIME: Duration = Duration::from_hours(24);

struct Times {
    counts: [AtomicU64; LATENCY_BOUNDS.len() + 1],
    nanos: AtomicU64,
}

static CALLS: [Times; MOUNT_CALLS.len()] = [const {
    Times {
        counts: [const { AtomicU64::new(0) }; LATENCY_BOUNDS.len() + 1],
        nanos: AtomicU64::new(0),
    }
}; MOUNT_CALLS.len()];
static READ_BYTES: AtomicU64 = AtomicU64::new(0);
static WRITTEN_BYTES: AtomicU64 = AtomicU64::new(0);
static DIRTY_BYTES: AtomicU64 = AtomicU64::new(0);
/// With the time of the last one.
static RECOVERED: Mutex<Option<(RecoveredFiles, Instant)>> = Mutex::new(None);
static OWNS_PROCESS: AtomicBool = AtomicBool::new(false);

/// Counts a FUSE request.
pub(crate) fn add_call(op: &str, took: Duration) {
    let [read, write, sync, metadata] = &CALLS;
    let times = match op {
        "read" => read,
        "write" | "copy_file_range" => write,
        "flush" | "fsync" | "fsyncdir" | "syncfs" => sync,
        // A lock waits for another program.
        "setlk" => return,
        _ => metadata,
    };
    let seconds = took.as_secs_f64();
    times.counts[LATENCY_BOUNDS.partition_point(|bound| *bound < seconds)].fetch_add(1, Relaxed);
    times.nanos.fetch_add(took.as_nanos() as u64, Relaxed);
}

pub(crate) fn add_read(bytes: usize) {
    READ_BYTES.fetch_add(bytes as u64, Relaxed);
}

pub(crate) fn add_written(bytes: usize) {
    WRITTEN_BYTES.fetch_add(bytes as u64, Relaxed);
}

pub(crate) fn set_dirty(bytes: usize) {
    metrics::gauge!(metric::FS_DIRTY_BYTES).set(bytes as f64);
    DIRTY_BYTES.store(bytes as u64, Relaxed);
}

/// Counts a file that holds the data of a change that could not be sent.
pub(crate) fn add_recovered(mut path: String) {
    let mut recovered = RECOVERED.lock();
    let mut files = recovered.take().map(|it| it.0).unwrap_or_default();
    files.count += 1;
    if files.paths.len() < MAX_RECOVERED_PATHS {
        path.truncate(path.floor_char_boundary(MAX_RECOVERED_PATH_BYTES));
        files.paths.push(path);
    }
    *recovered = Some((files, Instant::now()));
}

fn recovered() -> Option<RecoveredFiles> {
    let mut recovered = RECOVERED.lock();
    recovered.take_if(|(_, last)| last.elapsed() >= RECOVERED_TIME);
    recovered.as_ref().map(|it| it.0.clone())
}

/// Reports the CPU time and the memory of this process as those of the mount.
pub(crate) fn include_process() {
    OWNS_PROCESS.store(true, Relaxed);
}

pub(crate) fn report() -> MountCounts {
    let process = OWNS_PROCESS.load(Relaxed).then(ProcessUsage::read);
    let process = process.flatten().unwrap_or_default();
    let calls = CALLS.iter().map(|times| CallTimes {
        counts: times.counts.iter().map(|it| it.load(Relaxed)).collect(),
        nanos: times.nanos.load(Relaxed),
    });
    MountCounts {
        calls: calls.collect(),
        read_bytes: READ_BYTES.load(Relaxed),
        written_bytes: WRITTEN_BYTES.load(Relaxed),
        dirty_bytes: DIRTY_BYTES.load(Relaxed),
        cpu_ms: process.cpu.as_millis() as u64,
        memory_bytes: process.memory_bytes,
        recovered: recovered(),
    }
}
