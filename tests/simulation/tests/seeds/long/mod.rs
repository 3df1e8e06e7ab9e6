//! The tests that `make test` leaves to `make long-test`.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Mutex;
use std::time::Instant;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use ozone_telemetry::metric;

use crate::{Variables, first_seed, run, variable};
/// No seed starts after this many have failed.
const MAX_FAILURES: usize = 5;
/// A line of progress follows each time this many seeds have finished.
const PROGRESS_SEEDS: u64 = 50;
/// The default run has at least this many seeds.
const DEFAULT_SEEDS: u64 = 18;
/// It goes on until each mark has occurred, but not beyond this many. Every change of the source deals new runs, so a fixed
/// small number would lack a rare mark now and then.
const MAX_DEFAULT_SEEDS: u64 = 80;
/// This many seeds reach each mark with the plans that they draw.
const COVERING_SEEDS: u64 = 1000;
/// With `SEEDS`, the seeds take turns to add these to their plans. The long faults of mounts are too slow for the default run.
const ADDITIONS: [&str; 8] = [
    "",
    "Mounts,LongMountPause",
    "",
    "Mounts,MountPartition",
    "",
    "Mounts,LongMountPause,MountPartition,Transfer,Kill",
    "",
    "Mounts,MountEviction,UnreportedMountKill",
];
/// The marks that only those additions reach often.
const SOAK_MARKS: &[&str] = &[
    "evicting a client",
    "failover during a silence",
    "the OM has ended the session",
];
/// Events of the simulation and counters of the product, which prove that the runs reach the code that they should test.
/// Each group has a plan that reaches it often, which the further seeds of the default run follow.
const MARKS: &[(&str, &[&str])] = &[
    (
        "Keys,Partition,Reset,Delay,NarrowLinks,Transfer,Pause,Kill,PowerCut",
        &[
            "block",
            "delays",
            "linearizable",
            "narrow links",
            "no result",
            "one-way partition",
            "partition",
            "pause",
            "reset",
            "transfer",
        ],
    ),
    (
        "Gateway,Kill,PowerCut,Stop,SlowDisk,LostDisk,FlippedBit",
        &[
            "failed call",
            "flipped bit",
            "interrupted fsync",
            "kill",
            "lost disk",
            "power cut",
            "slow disk",
            "stop",
            "torn WAL",
            metric::DATANODE_BLOCKS_REPAIRED,
            metric::RAFT_CHECKPOINT_SENT_BYTES,
        ],
    ),
    (
        "Overwrites,EagerJobs,ClockDaysAhead,Transfer",
        &["retained", "wrong clock"],
    ),
    (
        "Gateway,Snapshots,Versions,Quotas",
        &[
            "exact usage",
            "s3 copy",
            "s3 multipart upload",
            "verified object",
            "verified snapshot",
            "verified version",
        ],
    ),
    (
        "Gateway,ErasureCoding,EagerJobs,LostDatanode",
        &[
            "container imported",
            "unit reconstructed",
            metric::OM_COMPACTION_CONVERTED_BYTES,
        ],
    ),
    (
        "Overwrites,Snapshots,EagerJobs",
        &[
            "verified file",
            metric::DATANODE_DELETED_BYTES,
            metric::OM_COMPACTION_REWRITTEN_BYTES,
            metric::OM_COMPACTION_TRIMMED_BYTES,
            metric::OM_INLINE_PACKED_BYTES,
        ],
    ),
    (
        "Mounts,Preemption,MountKill,ShortMountPause",
        &[
            "deferred request",
            "invalidated name",
            "killed mount",
            "linearizable round",
            "locked page",
            "overtaken attributes",
            "paused mount",
            "stale path",
            "suspended thread",
            metric::OM_DIRECTORY_RECALLS,
        ],
    ),
    (
        "Mounts,Preemption,MountTakeover",
        &["killed server", "resent request", "upgraded server"],
    ),
    (
        "Mounts,MountedObjects,MountKill",
        &["published draft", "recovered draft"],
    ),
    ("Mounts,MountPartition,Transfer", &["isolated mount"]),
    (
        "Backups,Encryption,Snapshots",
        &["restored moved file", "restored newest backup"],
    ),
];
/// The marks that are messages in the logs of servers and mounts.
const LOGGED_MARKS: &[&str] = &[
    "container imported",
    "evicting a client",
    "the OM has ended the session",
    "unit reconstructed",
];

/// Whether the user chooses the plans.
fn is_forced() -> bool {
    let is_set = |name| std::env::var_os(name).is_some();
    is_set("WITH") || is_set("WITHOUT")
}

/// Runs `work` on each CPU. Its runs inherit that CPU, which makes their starts of threads cheaper.
fn on_each_cpu(work: impl Fn() + Sync) {
    let this_thread = Pid::from_raw(0);
    let allowed = sched_getaffinity(this_thread).unwrap();
    let cpus = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu).unwrap());
    std::thread::scope(|scope| {
        for cpu in cpus.take(std::thread::available_parallelism().unwrap().get()) {
            let (mut only, work) = (CpuSet::new(), &work);
            only.set(cpu).unwrap();
            scope.spawn(move || {
                sched_setaffinity(this_thread, &only).unwrap();
                work();
            });
        }
    });
}

/// The test harness holds back the output of `eprintln!` until the test ends.
fn print_now(text: &str) {
    let mut stderr = std::io::stderr().lock();
    writeln!(stderr, "{text}").unwrap();
}

#[derive(Default)]
struct Totals {
    started: u64,
    finished: u64,
    events: BTreeMap<String, u64>,
    failures: Vec<String>,
}

impl Totals {
    /// Returns the offset of the next seed to run, and the changes of its plan.
    fn next(&mut self, seeds: Option<u64>) -> Option<(u64, Variables)> {
        if self.started >= seeds.unwrap_or(MAX_DEFAULT_SEEDS) || self.failures.len() >= MAX_FAILURES
        {
            return None;
        }
        let mut plan = Vec::new();
        if seeds.is_none() && self.started >= DEFAULT_SEEDS {
            let missing = *self.missing_marks().first()?;
            let aimed = MARKS.iter().find(|(_, marks)| marks.contains(&missing))?.0;
            plan = vec![("WITHOUT", "all"), ("WITH", aimed)];
        } else if seeds.is_some() && !is_forced() {
            plan = vec![("WITH", ADDITIONS[self.started as usize % ADDITIONS.len()])];
        }
        self.started += 1;
        Some((self.started - 1, plan))
    }

    fn add(&mut self, outcome: Result<String, String>) {
        self.finished += 1;
        let output = match outcome {
            Ok(output) => output,
            Err(report) => return self.failures.push(report),
        };
        let counts = output.lines().filter_map(|l| l.strip_prefix("count "));
        for (count, kind) in counts.filter_map(|line| line.split_once(' ')) {
            *self.events.entry(kind.to_owned()).or_default() += count.parse::<u64>().unwrap();
        }
        for &mark in LOGGED_MARKS {
            *self.events.entry(mark.to_owned()).or_default() += output.matches(mark).count() as u64;
        }
    }

    fn missing_marks(&self) -> Vec<&str> {
        let marks = MARKS.iter().flat_map(|(_, marks)| *marks).copied();
        marks.filter(|mark| self.count(mark) == 0).collect()
    }

    fn count(&self, kind: &str) -> u64 {
        self.events.get(kind).copied().unwrap_or(0)
    }
}

#[test]
fn histories_are_linearizable_and_replicas_agree_under_every_seed() {
    let (first, started) = (first_seed(), Instant::now());
    let wanted = variable("SEEDS");
    let totals = Mutex::new(Totals::default());
    let next = || totals.lock().unwrap().next(wanted);
    on_each_cpu(|| {
        while let Some((offset, plan)) = next() {
            let outcome = run(first + offset, plan);
            if let Err(report) = &outcome {
                print_now(report);
            }
            let mut totals = totals.lock().unwrap();
            totals.add(outcome);
            let (finished, failed) = (totals.finished, totals.failures.len());
            if finished.is_multiple_of(PROGRESS_SEEDS) {
                let elapsed = started.elapsed();
                print_now(&format!(
                    "{finished} seeds from {first} in {elapsed:.0?}, {failed} failed"
                ));
            }
        }
    });
    let totals = totals.into_inner().unwrap();
    let (seeds, elapsed, events) = (totals.started, started.elapsed(), &totals.events);
    println!("{seeds} seeds from {first} in {elapsed:.0?}: {events:?}");
    assert!(totals.failures.is_empty(), "{}", totals.failures.join("\n"));
    if !is_forced() && wanted.is_none_or(|seeds| seeds >= COVERING_SEEDS) {
        let mut missing = totals.missing_marks();
        if wanted.is_some() {
            let marks = SOAK_MARKS.iter().copied();
            missing.extend(marks.filter(|mark| totals.count(mark) == 0));
        }
        assert!(missing.is_empty(), "no seed has reached {missing:?}");
        let undecided = totals.count("undecided");
        assert!(undecided <= seeds / 20, "{undecided} undecided histories");
        let undecided = totals.count("undecided round");
        let allowed = totals.count("linearizable round") / 10;
        assert!(undecided <= allowed, "{undecided} undecided rounds");
    }
}

#[test]
fn a_seed_repeats_its_run_exactly_and_another_seed_differs() {
    let digest = |seed| {
        let output = run(seed, Vec::new()).unwrap_or_else(|report| panic!("{report}"));
        let digest = output.lines().find_map(|line| line.strip_prefix("digest "));
        digest.expect("a digest").to_owned()
    };
    let (first, mut previous) = (first_seed(), String::new());
    for seed in first..first + variable("REPEATED_SEEDS").unwrap_or(2) {
        let once = digest(seed);
        assert_eq!(once, digest(seed), "two runs of seed {seed} differ");
        assert_ne!(once, previous, "seed {seed} repeats the run before it");
        previous = once;
    }
}
