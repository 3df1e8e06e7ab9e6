//! Fsynced data survives kills and power cuts, and no unwritten data appears. Set `ROUNDS=500` or `MINUTES=60` for a
//! soak test.

mod appends;
mod replaces;

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ozone_tests::content::{bytes, rng, rounds};
use ozone_tests::power::PowerDisk;
use ozone_tests::{Cluster, ClusterOptions, erasure};
use rand::RngExt;
use rand::rngs::StdRng;

use appends::Appends;
use replaces::Replaces;

/// Number of appending writers, one per file.
const FILES: u64 = 3;
/// Number of replacing writers, one per directory.
const DIRS: u64 = 2;
/// The longest time from the first acknowledgement to the kill, in milliseconds.
const MAX_KILL_DELAY_MS: u64 = 700;
const FIRST_ACK_TIMEOUT: Duration = Duration::from_secs(120);

/// Data that can be regenerated from its seed.
#[derive(Debug, Clone, Copy)]
struct Content {
    seed: u64,
    len: usize,
}

impl Content {
    fn random(rng: &mut StdRng) -> Self {
        let len = match rng.random_range(0..4) {
            0 => 4 << 10,
            1 if erasure::is_default() => rng.random_range(3 << 20..9 << 20),
            1 => 1 << 20,
            2 => rng.random_range(1..4 << 10),
            _ => rng.random_range(4 << 10..300 << 10),
        };
        let seed = rng.random();
        Self { seed, len }
    }

    fn bytes(self) -> Vec<u8> {
        bytes(self.seed, self.len)
    }
}

/// The record of a writer's changes up to the crash.
pub(crate) trait Written {
    /// Returns the number of acknowledged changes.
    fn acked(&self) -> usize;

    /// Asserts that all acknowledged changes survived and that no unwritten data appeared.
    fn check(&self);
}

/// A writer thread, which reports each acknowledgement on a channel.
pub(crate) type Writer = JoinHandle<Box<dyn Written + Send>>;

pub(crate) fn start<W: Written + Send + 'static>(
    work: impl FnOnce() -> W + Send + 'static,
) -> Writer {
    std::thread::spawn(move || -> Box<dyn Written + Send> { Box::new(work()) })
}

pub(crate) fn start_writers(dir: &Path, rng: &mut StdRng, acks: &Sender<()>) -> Vec<Writer> {
    let mut writers = Vec::new();
    for n in 0..FILES {
        let (path, seed, acks) = (dir.join(format!("file-{n}")), rng.random(), acks.clone());
        writers.push(start(move || Appends::run(&path, seed, &acks)));
    }
    for n in 0..DIRS {
        let (path, seed, acks) = (dir.join(format!("dir-{n}")), rng.random(), acks.clone());
        writers.push(start(move || Replaces::run(&path, seed, &acks)));
    }
    writers
}

/// Starts the writers of a round.
type Load = fn(&Path, &mut StdRng, &Sender<()>) -> Vec<Writer>;

/// The records of one round's writers.
struct Round(Vec<Box<dyn Written + Send>>);

impl Round {
    /// Writes into a new directory, and ends the cluster with `end` at a random moment.
    fn run(
        cluster: &mut Cluster,
        (name, load): (&str, Load),
        rng: &mut StdRng,
        end: impl FnOnce(&mut Cluster),
    ) -> Self {
        let bucket = cluster.bucket("vol", "durable");
        // The first fsync comes before the delegation otherwise, and so do many kills.
        if rng.random_ratio(7, 8) {
            cluster.await_delegation(&bucket);
        }
        let dir = bucket.join(name);
        fs::create_dir(&dir).unwrap();
        let (sender, acks) = mpsc::channel();
        let writers = load(&dir, rng, &sender);
        drop(sender);
        let lifetime = Duration::from_millis(rng.random_range(0..MAX_KILL_DELAY_MS));
        live(&acks, lifetime);
        end(cluster);
        let join = |writer: Writer| writer.join().expect("join the writer");
        Self(writers.into_iter().map(join).collect())
    }

    fn acked(&self) -> usize {
        self.0.iter().map(|written| written.acked()).sum()
    }

    fn check(&self) {
        self.0.iter().for_each(|written| written.check());
    }
}

/// Waits for the first acknowledgement, then lets the writers run for `lifetime`.
fn live(acks: &Receiver<()>, lifetime: Duration) {
    acks.recv_timeout(FIRST_ACK_TIMEOUT)
        .expect("the first fsync");
    let deadline = Instant::now() + lifetime;
    while acks
        .recv_timeout(deadline.saturating_duration_since(Instant::now()))
        .is_ok()
    {}
}

/// A label and the fault that ends a round.
pub(crate) type End<'a> = (&'a str, &'a dyn Fn(&mut Cluster));

pub(crate) fn survive(
    cluster: &mut Cluster,
    load: Load,
    rounds: impl Iterator<Item = usize>,
    (name, end): End<'_>,
) {
    let mut rng = rng();
    let mut done = Vec::new();
    for n in rounds {
        let round = Round::run(cluster, (&format!("round-{n}"), load), &mut rng, end);
        let start = Instant::now();
        cluster.restart();
        let ready = start.elapsed().as_secs_f64();
        round.check();
        let acked = round.acked();
        println!(
            "round {n}, {name}: {acked} acknowledged changes are there, ready in {ready:.1} s"
        );
        done.push(round);
    }
    // Data of earlier rounds must also survive the later crashes.
    done.iter().for_each(Round::check);
    let acked: usize = done.iter().map(Round::acked).sum();
    println!(
        "{} rounds, each ended by {name}: {acked} acknowledged changes are there",
        done.len()
    );
}

pub(crate) fn three_replicas() -> ClusterOptions {
    ClusterOptions {
        datanodes: 3,
        replication: Some("THREE"),
        ..ClusterOptions::default()
    }
}

/// Every server of the cluster is on the one disk that loses power.
pub(crate) fn survive_power_cuts(
    options: ClusterOptions,
    load: Load,
    rounds: impl Iterator<Item = usize>,
) {
    let disk = PowerDisk::new();
    let mut cluster = Cluster::start(ClusterOptions {
        dir: Some(disk.path().join("data")),
        ..options
    });
    let cut = |cluster: &mut Cluster| disk.power_cut(cluster);
    survive(&mut cluster, load, rounds, ("power cut", &cut));
    // Stop before the disk is unmounted.
    cluster.stop();
}

/// All replicas lose power, so each must fsync before it counts towards the quorum.
#[test]
fn replicated_fsynced_data_survives_power_cuts() {
    survive_power_cuts(three_replicas(), start_writers, rounds(3));
}

#[test]
fn a_power_cut_loses_unsynced_data() {
    let disk = PowerDisk::new();
    let write = |name| {
        let mut file = File::create_new(disk.path().join(name)).unwrap();
        file.write_all(b"content").unwrap();
        file
    };
    write("fsynced").sync_all().unwrap();
    write("cached");
    disk.cut();
    assert_eq!(fs::read(disk.path().join("fsynced")).unwrap(), b"content");
    assert_ne!(
        fs::read(disk.path().join("cached")).ok().as_deref(),
        Some(&b"content"[..])
    );
}
