//! A bucket with a schedule, a clone and a mirror, under overwrites and deletions for `PERIODS` periods.
//!
//! A period is half a day, which passes by a shift of the OM's clock. So daily and weekly snapshots expire too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Instant, UNIX_EPOCH};

use ozone_tests::clock::{self, Clock};
use ozone_tests::content::{bytes, number, rng, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::erasure::SCHEME;
use ozone_tests::schedule::scheduled;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{DATA, TIMEOUT, assert_content, await_cold, json, options};

const SCHEDULE: &str = "--every 12h --keep 3 --daily 3 --weekly 3";
const PERIOD_HOURS: i16 = 12;
const PERIODS_IN_WEEK: usize = 14;
/// The ages in periods of the snapshots that [`SCHEDULE`] keeps when a week begins.
const KEPT_AGES: [usize; 5] = [15, 3, 2, 1, 0];
/// After so many weeks, each tier has all its snapshots.
const WARM_WEEKS: usize = 2;

const FILES: usize = 80;
const RECORDS: usize = 3;
/// Too long for inline data, which would take no space on the datanodes.
const RECORD_BYTES: usize = 80 << 10;
/// Covers the parity of a partial stripe in each of the three buckets, and the records of moves.
const FIXED_BYTES: usize = 6 << 20;

/// The content of a bucket: the name of each file, and the seeds of its records.
#[derive(Clone, Default)]
struct Files(Vec<(String, [u64; RECORDS])>);

fn content(seeds: [u64; RECORDS]) -> Vec<u8> {
    seeds.map(|seed| bytes(seed, RECORD_BYTES)).concat()
}

impl Files {
    fn create(&mut self, dir: &Path, rng: &mut StdRng) {
        let seeds: [u64; RECORDS] = rng.random();
        let name = format!("{:x}", seeds[0]);
        write_durably(&dir.join(&name), &content(seeds)).unwrap();
        self.0.push((name, seeds));
    }

    fn delete(&mut self, dir: &Path, rng: &mut StdRng) {
        let (name, _) = self.0.swap_remove(rng.random_range(0..FILES));
        fs::remove_file(dir.join(name)).unwrap();
    }

    fn overwrite(&mut self, dir: &Path, rng: &mut StdRng) {
        let (name, seeds) = &mut self.0[rng.random_range(0..FILES)];
        let record = rng.random_range(0..RECORDS);
        seeds[record] = rng.random();
        let file = File::options().write(true).open(dir.join(name)).unwrap();
        let offset = (record * RECORD_BYTES) as u64;
        file.write_all_at(&bytes(seeds[record], RECORD_BYTES), offset)
            .unwrap();
        file.sync_data().unwrap();
    }

    fn verify(&self, dir: &Path) {
        assert_eq!(fs::read_dir(dir).unwrap().count(), FILES, "in {dir:?}");
        for (name, seeds) in &self.0 {
            assert_content(&dir.join(name), &content(*seeds));
        }
    }
}

/// The size of the OM's database.
#[derive(Debug)]
struct Metadata {
    /// With the checkpoints of snapshots.
    bytes: u64,
    /// By table.
    rows: BTreeMap<String, u64>,
}

impl Metadata {
    fn of(cluster: &Daemons) -> Self {
        let report = json(cluster, "admin om checksum");
        let tables = report["tables"].as_object().unwrap().iter();
        let mut rows = BTreeMap::from_iter(
            tables.map(|(name, it)| (name.clone(), it["rows"].as_u64().unwrap())),
        );
        // The retry cache remembers each command of the shell, up to a bound that this test does not reach.
        rows.retain(|name, count| name != "replyTable" && *count > 0);
        // The text log has its own bound.
        let is_data = |path: &Path| {
            !path
                .file_name()
                .unwrap()
                .to_string_lossy()
                .starts_with("LOG")
        };
        let files = find(&cluster.dir().join("metadata/om.db"), &is_data);
        let inodes = files.iter().filter_map(|it| it.metadata().ok());
        let lengths = BTreeMap::from_iter(inodes.map(|it| (it.ino(), it.len())));
        Self {
            bytes: lengths.values().sum(),
            rows,
        }
    }

    /// The margins allow for the random layout of blocks, and for the pending compactions of RocksDB. Steady growth
    /// from the first third of the run would triple a figure.
    fn assert_as_small_as(&self, earlier: &[Self]) {
        for (table, rows) in &self.rows {
            let before = earlier.iter().filter_map(|it| it.rows.get(table)).max();
            let before = before.copied().unwrap_or(0);
            assert!(
                *rows <= 2 * before + 100,
                "{table} has grown from {before} to {rows} rows"
            );
        }
        let (before, now) = (earlier.iter().map(|it| it.bytes).max().unwrap(), self.bytes);
        assert!(
            now <= 2 * before + (4 << 20),
            "the database has grown from {before} to {now} bytes"
        );
    }
}

struct Run {
    cluster: Daemons,
    clock: Clock,
    /// The offset of `clock`.
    hours: i16,
    rng: StdRng,
    dir: PathBuf,
    live: Files,
    cloned: Files,
    /// All scheduled snapshots, the oldest first.
    taken: Vec<(String, Files)>,
}

impl Run {
    /// Fills the bucket in the first hour of a week, and clones its first snapshot.
    fn start() -> Self {
        let mut options = options(SCHEME);
        // Backups expire too, and with them the records of moves.
        options
            .properties
            .extend([("ozone.backup.interval", "10s"), ("ozone.backup.keep", "2")]);
        // SCM keeps the true time and rotates no signing key, so the first must outlast all periods.
        options
            .properties
            .push(("hdds.secret.key.expiry.duration", "1500d"));
        let mut cluster = Daemons::new(options);
        cluster.start_servers();
        cluster.stop(Daemon::Om);
        clock::build_library(cluster.dir());
        let mut om = cluster.daemon_command(Daemon::Om);
        let clock = Clock::preload(&mut om, cluster.dir(), "om");
        // The epoch is a Thursday.
        let since_monday = (UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 + 3 * 24) % (7 * 24);
        let hours = 7 * 24 - since_monday as i16;
        clock.shift(hours);
        clock.shorten_ticks();
        cluster.spawn_command(Daemon::Om, om);
        wait_for(TIMEOUT, || cluster.ready(Daemon::Om));
        cluster.start_one(Daemon::Mount);

        let (dir, mut live, mut rng) = (cluster.bucket("vol", "data"), Files::default(), rng());
        (0..FILES).for_each(|_| live.create(&dir, &mut rng));
        cluster.succeed_line(&format!("sh snapshot schedule set {DATA} {SCHEDULE}"));
        let mut run = Self {
            cluster,
            clock,
            hours,
            rng,
            dir,
            cloned: live.clone(),
            live,
            taken: Vec::new(),
        };
        run.record_snapshot();
        run.cluster.succeed_line(&format!(
            "sh bucket clone {DATA} {} vol/clone",
            run.taken[0].0
        ));
        run
    }

    fn record_snapshot(&mut self) {
        let name = wait_for(TIMEOUT, || {
            let is_new = |name: &String| self.taken.last().is_none_or(|last| last.0 < *name);
            let newest = scheduled(&self.dir).pop().filter(is_new);
            newest.ok_or(format!("period {} has no snapshot", self.taken.len()))
        });
        self.taken.push((name, self.live.clone()));
    }

    fn pass_week(&mut self) {
        self.cloned
            .overwrite(&self.dir.with_file_name("clone"), &mut self.rng);
        for _ in 0..PERIODS_IN_WEEK {
            self.live.delete(&self.dir, &mut self.rng);
            self.live.create(&self.dir, &mut self.rng);
            self.live.overwrite(&self.dir, &mut self.rng);
            self.hours += PERIOD_HOURS;
            self.clock.shift(self.hours);
            self.record_snapshot();
        }
        self.cluster
            .succeed_line("mirror run vol/data vol/target --keep-for 0s");
    }

    /// Lets the data become cold, checks its space, and reads all of it through a new mount.
    fn measure(&mut self) -> Metadata {
        let periods = self.taken.len() - 1;
        let kept = KEPT_AGES.map(|age| &self.taken[periods - age]);
        wait_for(TIMEOUT, || {
            let (found, expected) = (scheduled(&self.dir), kept.map(|it| it.0.clone()));
            (found == expected)
                .then_some(())
                .ok_or(format!("the schedule keeps {found:?}, not {expected:?}"))
        });
        self.cluster.stop(Daemon::Mount);
        // Blocks with little garbage wait longer. The period stays the same.
        self.clock.shift(self.hours + 1);

        let trees = kept.iter().map(|it| &it.1).chain([&self.cloned]);
        let distinct = BTreeSet::from_iter(trees.flat_map(|it| &it.0).flat_map(|file| file.1));
        // The target of the mirror is a copy of its own.
        let needed = (distinct.len() + FILES * RECORDS) * RECORD_BYTES;
        let label = format!("after {periods} periods");
        await_cold(&self.cluster, &label, needed, needed * 11 / 5 + FIXED_BYTES);
        let metadata = Metadata::of(&self.cluster);
        println!("{label}: {metadata:?}");

        self.cluster.start_one(Daemon::Mount);
        for (name, files) in kept {
            files.verify(&self.dir.join(".snapshot").join(name));
        }
        self.live.verify(&self.dir);
        self.live.verify(&self.dir.with_file_name("target"));
        self.cloned.verify(&self.dir.with_file_name("clone"));
        metadata
    }
}

#[test]
fn space_and_metadata_stay_bounded_beside_a_clone_and_a_mirror() {
    let weeks = number("PERIODS", 56)
        .div_ceil(PERIODS_IN_WEEK)
        .max(WARM_WEEKS + 1);
    let (started, mut run, mut earlier) = (Instant::now(), Run::start(), Vec::new());
    for week in 1..=weeks {
        run.pass_week();
        if week == WARM_WEEKS || week == WARM_WEEKS.max(weeks / 3) {
            earlier.push(run.measure());
        }
    }
    run.measure().assert_as_small_as(&earlier);
    let [written, rewritten] = run.cluster.garbage_totals(["written", "rewritten"]);
    println!(
        "clients wrote {written} bytes and compaction {rewritten}, in {:.0?}",
        started.elapsed()
    );
}
