//! The clusters and the writers with which the tests and the benchmark watch a datanode or its disk hang.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::content::bytes;
use crate::power::PowerDisk;
use crate::wait::wait_for;
use crate::{Daemon, DaemonOptions, Daemons};

/// The number of threads of [`Writers`].
pub const WRITERS: usize = 16;
/// The bytes of a record, which is too large to be stored inline.
pub const RECORD: usize = 32 << 10;
/// The records of a file, which its writer overwrites in turn.
const SLOTS: u64 = 32;

/// Starts a mounted cluster whose SCM marks no datanode as stale or dead during a hang.
pub fn start() -> Daemons {
    mounted(Daemons::new(DaemonOptions {
        properties: vec![
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
        ],
        ..DaemonOptions::default()
    }))
}

/// Starts a mounted cluster with a datanode on each disk. The first `with_logs` of them keep their Raft logs there too.
pub fn start_on(disks: &[PowerDisk], with_logs: usize) -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: disks.len(),
        replication: if disks.len() < 3 { "ONE" } else { "THREE" },
        properties: vec![
            ("hdds.datanode.volume.min.free.space", "1MB"),
            ("ozone.scm.container.size", "1GB"),
            ("ozone.scm.block.size", "4MB"),
            ("ozone.scm.stale.node.interval", "1m"),
            ("ozone.scm.dead.node.interval", "5m"),
        ],
        ..DaemonOptions::default()
    });
    for (disk, n) in disks.iter().zip(1..) {
        let dir = disk.path().display().to_string();
        cluster.set_datanode_property(n, "hdds.datanode.dir", &format!("{dir}/data"));
        if n <= with_logs {
            cluster.set_datanode_property(n, "ozone.metadata.dirs", &format!("{dir}/metadata"));
        }
    }
    mounted(cluster)
}

fn mounted(mut cluster: Daemons) -> Daemons {
    log_failed_reads(&mut cluster);
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    cluster
}

/// Replaces the mount with one that has a cold cache, and avoids no datanode yet.
pub fn remount(cluster: &mut Daemons) {
    cluster.stop(Daemon::Mount);
    cluster.start_one(Daemon::Mount);
}

/// Makes the processes log each failed read of a replica, for [`assert_no_timeout`].
pub fn log_failed_reads(cluster: &mut Daemons) {
    let levels = "info,openraft=error,openraft::raft=off,ozone_blockio::read=debug";
    cluster.environment.push(("OZONE_LOGLEVEL", levels.into()));
}

/// Asserts that the mount has always moved to another datanode before the timeout of a call.
#[track_caller]
pub fn assert_no_timeout(cluster: &Daemons) {
    let log = cluster.log(Daemon::Mount);
    let is_timeout = |line: &&str| line.contains("datanode ") && line.contains("timed out");
    assert_eq!(log.lines().find(is_timeout), None);
}

/// Returns the content of the `n`th record of a writer.
pub fn record(writer: usize, n: u64) -> Vec<u8> {
    bytes(((writer as u64) << 32) | n, RECORD)
}

/// Asserts that each slot of the file holds the last of the `count` records that was written to it.
pub fn assert_records(path: &Path, writer: usize, count: u64) {
    let content = fs::read(path).unwrap();
    for n in count.saturating_sub(SLOTS)..count {
        let start = usize::try_from(n % SLOTS).unwrap() * RECORD;
        let found = content.get(start..start + RECORD);
        let same = found == Some(&record(writer, n)[..]);
        assert!(same, "record {n} of {count} of writer {writer}");
    }
}

/// Threads that each overwrite and fsync the records of a file of their own, until they are stopped or dropped.
pub struct Writers {
    paths: [PathBuf; WRITERS],
    progress: Arc<Progress>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Progress {
    must_stop: AtomicBool,
    records: [AtomicU64; WRITERS],
    longest_micros: AtomicU64,
}

impl Writers {
    /// Starts the writers on new files in `dir`, whose names begin with `prefix`.
    pub fn start(dir: &Path, prefix: &str) -> Self {
        let paths: [PathBuf; WRITERS] = std::array::from_fn(|n| dir.join(format!("{prefix}-{n}")));
        let progress = Arc::new(Progress::default());
        let spawn = |writer: usize| {
            let (path, progress) = (paths[writer].clone(), Arc::clone(&progress));
            thread::spawn(move || write_records(&path, writer, &progress))
        };
        let threads = (0..WRITERS).map(spawn).collect();
        Self {
            paths,
            progress,
            threads,
        }
    }

    /// Returns the number of records that each writer has made durable.
    pub fn records(&self) -> [u64; WRITERS] {
        let records = self.progress.records.each_ref();
        records.map(|count| count.load(Ordering::Relaxed))
    }

    /// Waits until each writer has overwritten its whole file once more.
    pub fn await_records(&self) {
        let before = self.records();
        wait_for(Duration::from_secs(180), || {
            let has_failed = self.threads.iter().any(JoinHandle::is_finished);
            assert!(!has_failed, "a writer has failed, see its panic above");
            let now = self.records();
            let is_done = (0..WRITERS).all(|n| now[n] >= before[n] + SLOTS);
            is_done
                .then_some(())
                .ok_or(format!("{now:?} records after {before:?}"))
        });
    }

    /// Returns the longest time that a record has taken since the previous call.
    pub fn take_longest(&self) -> Duration {
        Duration::from_micros(self.progress.longest_micros.swap(0, Ordering::Relaxed))
    }

    /// Ends the writers, and asserts that none has seen an error.
    pub fn stop(&mut self) {
        self.progress.must_stop.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            thread.join().unwrap();
        }
    }

    /// Asserts that the files of stopped writers hold their last records.
    pub fn assert_files(&self) {
        for (writer, count) in self.records().into_iter().enumerate() {
            assert_records(&self.paths[writer], writer, count);
        }
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.progress.must_stop.store(true, Ordering::Release);
    }
}

fn write_records(path: &Path, writer: usize, progress: &Progress) {
    let file = File::create(path).unwrap();
    for n in (0..).take_while(|_| !progress.must_stop.load(Ordering::Acquire)) {
        let (content, began) = (record(writer, n), Instant::now());
        file.write_all_at(&content, n % SLOTS * RECORD as u64)
            .unwrap();
        file.sync_all().unwrap();
        let micros = u64::try_from(began.elapsed().as_micros()).unwrap();
        progress.longest_micros.fetch_max(micros, Ordering::Relaxed);
        progress.records[writer].store(n + 1, Ordering::Relaxed);
    }
}
