//! Runs the simulation, in one process for each seed. `SEEDS=N` sets the number of seeds, and `SEED=N` the first.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use ozone_common::metric;

/// Lines at the end of its output that the report of a failed seed shows.
const TAIL: usize = 40;
/// No seed starts after this many have failed.
const MAX_FAILURES: usize = 5;
/// The default run has at least this many seeds.
const DEFAULT_SEEDS: u64 = 25;
/// It goes on until each mark has occurred, but not beyond this many. Every change of the source deals new runs, so a fixed
/// small number would lack a rare mark now and then.
const COVERING_SEEDS: u64 = 200;
/// Events of the simulation and counters of the product, which prove that the runs reach the code that they should test.
const MARKS: &[&str] = &[
    // Faults.
    "delays",
    "flipped bit",
    "interrupted fsync",
    "kill",
    "lost disk",
    "narrow links",
    "one-way partition",
    "partition",
    "pause",
    "power cut",
    "reset",
    "slow disk",
    "stop",
    "torn WAL",
    "transfer",
    // Workloads.
    "block",
    "exact usage",
    "failed call",
    "linearizable",
    "no result",
    "s3 copy",
    "s3 multipart upload",
    "verified file",
    "verified object",
    "verified snapshot",
    "verified version",
    // Mounts and preemption.
    "deferred request",
    "invalidated name",
    "killed mount",
    "linearizable round",
    "overtaken attributes",
    "paused mount",
    "stale path",
    "suspended thread",
    // Recalls.
    metric::OM_DIRECTORY_RECALLS,
    // Background jobs.
    metric::DATANODE_DELETED_BYTES,
    metric::OM_COMPACTION_CONVERTED_BYTES,
    metric::OM_COMPACTION_REWRITTEN_BYTES,
    metric::OM_COMPACTION_TRIMMED_BYTES,
    metric::OM_INLINE_PACKED_BYTES,
    // Repairs.
    metric::DATANODE_BLOCKS_REPAIRED,
    metric::RAFT_CHECKPOINT_SENT_BYTES,
];
/// The marks that are messages in the logs of servers.
const LOGGED_MARKS: &[&str] = &["container imported", "unit reconstructed"];

fn variable(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
    Some(value.parse().expect("a number"))
}

/// The default run uses the same seeds each time, so that a change fails only by its own fault.
fn first_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let new = variable("SEEDS").map(|_| now.as_micros() as u64);
    variable("SEED").or(new).unwrap_or(1)
}

/// Returns the output of a run, or the report of its failure.
fn run(seed: u64) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ozone-simulation"));
    command.env_remove("OZONE_LOGLEVEL");
    let output = command.arg(seed.to_string()).arg(dir.path()).output();
    let output = output.expect("the simulation starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    let lines: Vec<_> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(TAIL)..].join("\n");
    let status = output.status;
    Err(format!(
        "{tail}\nseed {seed} has failed ({status}); `make simulate SEED={seed}` reproduces it\n"
    ))
}

/// Runs `work` on each CPU. Its runs inherit that CPU, which makes their switches of threads cheaper.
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

#[derive(Default)]
struct Totals {
    started: u64,
    events: BTreeMap<String, u64>,
    failures: Vec<String>,
}

impl Totals {
    /// Returns the offset of the next seed to run.
    fn next(&mut self, seeds: Option<u64>) -> Option<u64> {
        let default = if self.missing_marks().is_empty() {
            DEFAULT_SEEDS
        } else {
            COVERING_SEEDS
        };
        if self.started >= seeds.unwrap_or(default) || self.failures.len() >= MAX_FAILURES {
            return None;
        }
        self.started += 1;
        Some(self.started - 1)
    }

    fn add(&mut self, outcome: Result<String, String>) {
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
        let marks = MARKS.iter().chain(LOGGED_MARKS).copied();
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
        while let Some(offset) = next() {
            let outcome = run(first + offset);
            totals.lock().unwrap().add(outcome);
        }
    });
    let totals = totals.into_inner().unwrap();
    let (seeds, elapsed, events) = (totals.started, started.elapsed(), &totals.events);
    println!("{seeds} seeds from {first} in {elapsed:.0?}: {events:?}");
    assert!(totals.failures.is_empty(), "{}", totals.failures.join("\n"));
    let is_forced = ["WITH", "WITHOUT"]
        .iter()
        .any(|name| std::env::var_os(name).is_some());
    if !is_forced && wanted.is_none_or(|seeds| seeds >= COVERING_SEEDS) {
        let missing = totals.missing_marks();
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
        let output = run(seed).unwrap_or_else(|report| panic!("{report}"));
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
