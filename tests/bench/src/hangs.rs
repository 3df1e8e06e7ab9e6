//! The delays that a mount's writers and readers see while one of three datanodes, or its disk, hangs.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::unistd::Uid;
use ozone_tests::cluster::Paused;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::freeze::Frozen;
use ozone_tests::hangs::{self, WRITERS, Writers};
use ozone_tests::power::PowerDisk;
use ozone_tests::{Daemon, Daemons};

use crate::error::{Result, io_error};
use crate::measure::timed;
use crate::table::align;

/// The length of each measured period.
const PERIOD: Duration = Duration::from_secs(5);
/// The files that are read during a hang have multiples of this size, so that they take every path of a read.
const FILE_STEP: usize = 100 << 10;
const FILES: usize = 12;

/// The worst figures of the hangs of one kind.
struct Worst {
    fsync: Duration,
    /// The writers' rate in the second period of a hang, as a share of their rate before it.
    kept_rate: f64,
    read: Duration,
}

/// Lets each datanode hang in turn, in each way. Only root can freeze a disk.
pub(crate) fn run() -> Result<()> {
    let pause = |cluster: &Daemons, n: usize| Paused::new(cluster.pid(Daemon::Datanode(n)));
    let mut rows = vec![measure(hangs::start(), pause)?.row("a paused datanode")];
    if Uid::effective().is_root() {
        for (name, with_logs) in [("a frozen disk", 0), ("a frozen disk with Raft logs", 3)] {
            let disks = [(); 3].map(|()| PowerDisk::new());
            let freeze = |_: &Daemons, n: usize| Frozen::new(&disks[n - 1]);
            rows.push(measure(hangs::start_on(&disks, with_logs), freeze)?.row(name));
        }
    }
    let goals = ["goal", "under 3 s", "at least 0.50", "under 1 s"];
    rows.push(goals.map(str::to_owned).to_vec());
    let title = format!("hangs, {WRITERS} writers");
    let header = [title.as_str(), "longest fsync", "kept rate", "longest read"];
    println!("{}\n", align(header, rows));
    Ok(())
}

/// `hang` makes the datanode with the given number hang until its result is dropped.
fn measure<T>(mut cluster: Daemons, hang: impl Fn(&Daemons, usize) -> T) -> Result<Worst> {
    let bucket = cluster.bucket("vol", "bucket");
    let old_files = Vec::from_iter((1..=FILES).map(|n| bucket.join(format!("old-{n}"))));
    for (path, n) in old_files.iter().zip(1_usize..) {
        write_durably(path, &bytes(n as u64, n * FILE_STEP)).map_err(io_error("write", path))?;
    }
    let mut worst = Worst {
        fsync: Duration::ZERO,
        kept_rate: f64::INFINITY,
        read: Duration::ZERO,
    };
    for datanode in 1..=3 {
        hangs::remount(&mut cluster);
        let mut writers = Writers::start(&bucket, &datanode.to_string());
        writers.await_records();
        let before = rate(&writers);
        writers.take_longest();
        let hanging = hang(&cluster, datanode);
        // The first period includes the time that the others need to notice the hang.
        rate(&writers);
        worst.kept_rate = worst.kept_rate.min(rate(&writers) / before);
        writers.stop();
        worst.fsync = worst.fsync.max(writers.take_longest());
        // A new mount has yet to learn which datanode hangs.
        hangs::remount(&mut cluster);
        for path in &old_files {
            worst.read = worst.read.max(time_read(path)?);
        }
        drop(hanging);
    }
    cluster.stop_all();
    Ok(worst)
}

/// Returns the records that the writers make durable in each second of the next period.
fn rate(writers: &Writers) -> f64 {
    let total = || writers.records().iter().sum::<u64>();
    let (before, began) = (total(), Instant::now());
    std::thread::sleep(PERIOD);
    (total() - before) as f64 / began.elapsed().as_secs_f64()
}

fn time_read(path: &Path) -> Result<Duration> {
    Ok(timed(|| fs::read(path).map_err(io_error("read", path)))?.1)
}

impl Worst {
    fn row(&self, name: &str) -> Vec<String> {
        vec![
            name.to_owned(),
            format!("{:.2} s", self.fsync.as_secs_f64()),
            format!("{:.2}", self.kept_rate),
            format!("{:.2} s", self.read.as_secs_f64()),
        ]
    }
}
