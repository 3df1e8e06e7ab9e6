//! A paused datanode keeps its connections open but never responds. Applications see a delay but no error, and no data
//! is lost when it resumes.
//!
//! `MEASURE` sets the seconds of each period whose latencies the tests print.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::ports::free_ports;
use ozone_tests::signal::kill;
use ozone_tests::wait::{SetOnDrop, wait_for};
use ozone_tests::{Daemon, DaemonOptions, Daemons};

pub(crate) const WRITERS: usize = 16;
/// In bytes. Too large to be stored inline.
const RECORD: usize = 32 << 10;
/// Records per file, overwritten cyclically.
const SLOTS: u64 = 32;
/// Number and size of the files to read. They are too large to be inline, and too small for short-circuit reads.
const FILES: u64 = 60;
const FILE: usize = 100 << 10;

/// Starts a cluster whose SCM marks no datanode stale or dead during a test.
fn start() -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        properties: vec![
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
        ],
        ..DaemonOptions::default()
    });
    log_failed_reads(&mut cluster);
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    cluster
}

/// Makes the processes log each failed read of a replica, for [`assert_no_timeout`].
pub(crate) fn log_failed_reads(cluster: &mut Daemons) {
    let levels = "info,openraft=error,openraft::raft=off,ozone_blockio::read=debug";
    cluster.environment.push(("OZONE_LOGLEVEL", levels.into()));
}

/// Asserts that the mount has always moved to another datanode before the timeout of a call.
#[track_caller]
pub(crate) fn assert_no_timeout(cluster: &Daemons) {
    let log = cluster.log(Daemon::Mount);
    let is_timeout = |line: &&str| line.contains("datanode ") && line.contains("timed out");
    assert_eq!(log.lines().find(is_timeout), None);
}

/// Waits until each writer has overwritten its whole file once more.
pub(crate) fn await_records(counts: &[AtomicU64; WRITERS]) {
    let read = || counts.each_ref().map(|it| it.load(Ordering::Relaxed));
    let before = read();
    wait_for(Duration::from_secs(180), || {
        let now = read();
        let is_done = (0..WRITERS).all(|n| now[n] >= before[n] + SLOTS);
        is_done
            .then_some(())
            .ok_or(format!("{now:?} records after {before:?}"))
    });
}

/// Prints the fsync latencies of three periods: before a hang, at its start, and later.
pub(crate) fn print_fsyncs(fsyncs: &[Fsync], [before, first, second]: [(Instant, Instant); 3]) {
    print_latencies("before", fsyncs, before);
    print_latencies("start of the hang", fsyncs, first);
    print_latencies("later in the hang", fsyncs, second);
    print_latencies("all of the hang", fsyncs, (first.0, second.1));
}

/// Lets the writers run for a period.
pub(crate) fn period() -> (Instant, Instant) {
    let from = Instant::now();
    std::thread::sleep(Duration::from_secs(number("MEASURE", 1) as u64));
    (from, Instant::now())
}

/// Keeps a datanode paused until dropped.
struct Paused(Pid);

impl Paused {
    fn new(cluster: &Daemons, datanode: usize) -> Self {
        let pid = cluster.pid(Daemon::Datanode(datanode));
        let pid = Pid::from_raw(i32::try_from(pid).unwrap());
        kill(pid, Signal::SIGSTOP).unwrap();
        Self(pid)
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        // The datanode may have been killed with the cluster.
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

/// One fsync of a record: when it returned, and how long it took.
pub(crate) type Fsync = (Instant, Duration);

fn record(writer: usize, n: u64) -> Vec<u8> {
    bytes(((writer as u64) << 32) | n, RECORD)
}

/// Overwrites and fsyncs records until `stop` is set, and counts them. Returns their timings.
pub(crate) fn write_records(
    path: &Path,
    writer: usize,
    count: &AtomicU64,
    stop: &AtomicBool,
) -> Vec<Fsync> {
    let file = File::create(path).unwrap();
    let mut fsyncs = Vec::new();
    while !stop.load(Ordering::Acquire) {
        let n = count.load(Ordering::Relaxed);
        let content = record(writer, n);
        let began = Instant::now();
        file.write_all_at(&content, n % SLOTS * RECORD as u64)
            .unwrap();
        file.sync_all().unwrap();
        fsyncs.push((Instant::now(), began.elapsed()));
        count.store(n + 1, Ordering::Relaxed);
    }
    fsyncs
}

/// Asserts that each slot holds the last record written to it.
pub(crate) fn assert_records(path: &Path, writer: usize, count: u64) {
    let content = fs::read(path).unwrap();
    for n in count.saturating_sub(SLOTS)..count {
        let start = usize::try_from(n % SLOTS).unwrap() * RECORD;
        let found = content.get(start..start + RECORD);
        let same = found == Some(&record(writer, n)[..]);
        assert!(same, "record {n} of {count} of writer {writer}");
    }
}

/// Prints the fsync latencies of a period.
fn print_latencies(name: &str, fsyncs: &[Fsync], (from, to): (Instant, Instant)) {
    let within = fsyncs.iter().filter(|(at, _)| (from..to).contains(at));
    let mut took: Vec<_> = within.map(|(_, took)| *took).collect();
    took.sort_unstable();
    let at = |share: f64| took.get((took.len() as f64 * share) as usize).copied();
    let rate = took.len() as f64 / (to - from).as_secs_f64();
    let longest = took.last().copied().unwrap_or(to - from);
    println!(
        "{name:>24}: {rate:6.0} fsyncs/s, p50 {:?}, p90 {:?}, p99 {:?}, longest {longest:?}",
        at(0.5).unwrap_or(longest),
        at(0.9).unwrap_or(longest),
        at(0.99).unwrap_or(longest),
    );
}

#[test]
fn writers_continue_when_any_one_datanode_is_paused() {
    let mut cluster = start();
    let bucket = cluster.bucket("vol", "bucket");
    let stop = AtomicBool::new(false);
    let path = |writer: usize| bucket.join(format!("file-{writer}"));
    let counts = [const { AtomicU64::new(0) }; WRITERS];
    let (periods, fsyncs) = std::thread::scope(|scope| {
        let done = SetOnDrop(&stop);
        let (path, counts, stop) = (&path, &counts, &stop);
        let write = |n| scope.spawn(move || write_records(&path(n), n, &counts[n], stop));
        let writers: Vec<_> = (0..WRITERS).map(write).collect();
        let mut periods = Vec::new();
        for datanode in 1..=3 {
            let before = period();
            let paused = Paused::new(&cluster, datanode);
            periods.push([before, period(), period()]);
            write_durably(&bucket.join("new"), &bytes(0, FILE)).unwrap();
            await_records(counts);
            drop(paused);
            // The datanode catches up meanwhile.
            period();
        }
        drop(done);
        let fsyncs = writers.into_iter().flat_map(|it| it.join().unwrap());
        (periods, Vec::from_iter(fsyncs))
    });
    for (periods, datanode) in periods.into_iter().zip(1..) {
        println!("datanode {datanode}");
        print_fsyncs(&fsyncs, periods);
    }
    assert_no_timeout(&cluster);
    // Verify with a cold cache.
    cluster.stop(Daemon::Mount);
    cluster.start_one(Daemon::Mount);
    for (writer, count) in counts.into_iter().enumerate() {
        assert_records(&path(writer), writer, count.into_inner());
    }
    cluster.stop_all();
}

#[test]
fn readers_avoid_a_paused_datanode() {
    let mut cluster = start();
    let bucket = cluster.bucket("vol", "bucket");
    let path = |n: u64| bucket.join(format!("file-{n}"));
    for n in 0..FILES {
        write_durably(&path(n), &bytes(n, FILE)).unwrap();
    }
    for datanode in 1..=3 {
        cluster.stop(Daemon::Mount);
        cluster.start_one(Daemon::Mount);
        let _paused = Paused::new(&cluster, datanode);
        let mut took = Vec::new();
        for n in 0..FILES {
            let began = Instant::now();
            let content = fs::read(path(n)).unwrap();
            took.push(began.elapsed());
            assert!(content == bytes(n, FILE), "file {n}");
        }
        let all: Duration = took.iter().sum();
        let longest = took.into_iter().max().unwrap();
        println!("without datanode {datanode}: {FILES} files in {all:?}, longest {longest:?}");
        assert_no_timeout(&cluster);
    }
    cluster.stop_all();
}

#[test]
fn a_writer_waits_while_two_of_three_datanodes_are_paused() {
    let mut cluster = start();
    let path = cluster.bucket("vol", "bucket").join("file");
    write_durably(&path, &bytes(1, RECORD)).unwrap();
    let content = bytes(2, 1 << 20);
    let paused = [Paused::new(&cluster, 1), Paused::new(&cluster, 2)];
    // Write from a separate process: other tests' children would inherit the descriptor, and block closing it at exec.
    let source = cluster.dir().join("source");
    fs::write(&source, &content).unwrap();
    let mut writer = Command::new("dd")
        .args(["bs=1M", "conv=fsync", "status=none"])
        .arg(format!("if={}", source.display()))
        .arg(format!("of={}", path.display()))
        .spawn()
        .unwrap();
    // Wait for more retries than a writer makes after datanode errors. A writer that happens to send to a paused
    // datanode retries only when that connection times out. If liveness probes end the attempts instead, each takes 20 s.
    wait_for(Duration::from_secs(360), || {
        let log = cluster.log(Daemon::Mount);
        let lost = log
            .matches("block write failed: retrying on a new block")
            .count()
            + log.matches("no block is available: retrying").count();
        assert!(
            writer.try_wait().unwrap().is_none(),
            "the write returned without a quorum"
        );
        let timeouts = log.matches("timed out").count();
        // Once SCM has no pipeline to give out, the mount repeats the whole flush.
        let is_repeated = |line: &str| line.contains("flush failed") && line.contains("attempt=16");
        (lost > 10 || timeouts > 2 || log.lines().any(is_repeated))
            .then_some(())
            .ok_or(format!("{lost} attempts"))
    });
    drop(paused);
    assert!(writer.wait().unwrap().success());
    assert!(fs::read(&path).unwrap() == content);
    cluster.stop_all();
}

#[test]
fn a_writer_leaves_a_paused_pipeline_for_a_healthy_one_before_any_timeout() {
    let mut cluster = Daemons::start(DaemonOptions::default());
    let path = cluster.bucket("vol", "bucket").join("file");
    let file = File::create(&path).unwrap();
    let append = |n: u64| {
        file.write_all_at(&record(0, n), n * RECORD as u64).unwrap();
        file.sync_all().unwrap();
    };
    append(0);
    let paused = [1, 2, 3].map(|n| Paused::new(&cluster, n));
    let pipelines = |cluster: &Daemons| {
        let list = cluster.succeed(&["admin", "pipeline", "list"]);
        (list.contains("RATIS/THREE, State:OPEN"), list)
    };
    // Otherwise SCM would mix new and paused datanodes in its pipelines.
    wait_for(Duration::from_secs(120), || {
        let (is_open, list) = pipelines(&cluster);
        (!is_open).then_some(()).ok_or(list)
    });
    for _ in 0..3 {
        let new = cluster.add_datanode();
        cluster.start_one(Daemon::Datanode(new));
    }
    wait_for(Duration::from_secs(120), || {
        let (is_open, list) = pipelines(&cluster);
        is_open.then_some(()).ok_or(list)
    });
    append(1);
    drop((paused, file));
    let log = cluster.log(Daemon::Mount);
    assert!(log.contains("no quorum responds to liveness"), "{log}");
    assert_records(&path, 0, 2);
    cluster.stop_all();
}

#[test]
fn a_datanode_on_a_new_port_stands_in_for_a_paused_one() {
    let mut cluster = start();
    let path = cluster.bucket("vol", "bucket").join("file");
    let file = File::create(&path).unwrap();
    let append = |n: u64| {
        file.write_all_at(&record(0, n), n * RECORD as u64).unwrap();
        file.sync_all().unwrap();
    };
    append(0);
    for moved in 1..=3 {
        cluster.kill9(Daemon::Datanode(moved));
        let port = free_ports(1)[0].to_string();
        cluster.set_datanode_property(moved, "hdds.container.ipc.port", &port);
        cluster.start_one(Daemon::Datanode(moved));
        let _paused = Paused::new(&cluster, moved % 3 + 1);
        append(moved as u64);
    }
    drop(file);
    let log = cluster.log(Daemon::Mount);
    for symptom in ["timed out", "has no leader", "flush failed"] {
        assert!(!log.contains(symptom), "{symptom}: {log}");
    }
    cluster.stop(Daemon::Mount);
    cluster.start_one(Daemon::Mount);
    assert_records(&path, 0, 4);
    cluster.stop_all();
}
