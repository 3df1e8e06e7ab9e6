//! The tests that `make test` leaves to `make long-test`.

mod client;
mod failover;
mod fixture;
mod lapses;
mod plan;
mod process;
mod remote;
mod round;
mod worker;
mod workloads;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

use ozone_tests::content::{number, rng};

use crate::check::model::Outcome;
use crate::check::{History, Verdict};
use client::Root;
use fixture::{Fault, Fixture, Target};
use plan::{Plan, Planner};
use round::UnderTest;
use worker::Worker;
use workloads::Workload;

/// A call or a start that takes this long counts as hung.
const TIMEOUT: Duration = Duration::from_secs(180);
const WORKERS: usize = 6;
/// The setup of a round leaves a mount with up to this many directories. Further recalls show new delegations.
const SETUP_RECALLS: u64 = 4;

/// The number of rounds whose search has reached its bound. They prove nothing, so at most a tenth may be.
#[derive(Default)]
struct Undecided(usize);

impl Undecided {
    /// A short run goes on up to this many rounds, because a few rounds cannot show a share of a tenth.
    const SAMPLE: usize = 30;

    fn needs_more_than(&self, rounds: usize) -> bool {
        (rounds + 1..=Self::SAMPLE).contains(&(10 * self.0))
    }

    fn assert_rare_in(&self, rounds: usize) {
        assert!(
            10 * self.0 <= rounds,
            "{} of {rounds} rounds are undecided",
            self.0
        );
    }
}

/// The number of calls that failed, by error.
fn errors(history: &History) -> BTreeMap<&str, usize> {
    let mut errors = BTreeMap::new();
    for event in &history.events {
        if let Outcome::Failed(error) = &event.outcome {
            *errors.entry(error.as_str()).or_default() += 1;
        }
    }
    errors
}

/// Keeps the history and the logs of a round that failed.
fn save(cluster: &Path, history: &History) {
    let lines: Vec<_> = history.events.iter().map(ToString::to_string).collect();
    let file = process::save_logs(cluster).join("history");
    std::fs::write(file, lines.join("\n")).unwrap();
}

#[test]
fn histories_of_all_interfaces_are_linearizable_while_processes_stop_and_die() {
    let (mut rng, mounts) = (rng(), number("MOUNTS", 3).clamp(1, WORKERS / 2));
    let mut planner = Planner::from_environment(mounts);
    let end = Instant::now() + Duration::from_secs(60 * number("MINUTES", 0) as u64);
    let mut fixture = Fixture::start(mounts);
    let mut workers = [(); WORKERS].map(|()| Worker::start());
    let (mut rounds, mut recorded, mut explained, mut violations) = (0, 0, 0, 0);
    let mut undecided = Undecided::default();
    let mut lacks_recalls = planner.includes(Workload::Holders);
    while rounds < number("ROUNDS", planner.covering_rounds())
        || Instant::now() < end
        || undecided.needs_more_than(rounds)
        || lacks_recalls && rounds < 2 * Undecided::SAMPLE
    {
        rounds += 1;
        let plan = planner.plan(&mut rng);
        let now = time::OffsetDateTime::now_utc().time();
        println!("round {rounds} at {now}: {plan:?}");
        let recalls_before = fixture.recalls();
        let run = || {
            round::run(
                &plan,
                fixture.roots(),
                Some(&mut fixture),
                &mut workers,
                &mut rng,
            )
        };
        let history = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            save(fixture.dir(), &History::default());
            resume_unwind(panic)
        });
        let (calls, errors) = (history.events.len(), errors(&history));
        recorded += calls;
        let recalls = fixture.recalls().saturating_sub(recalls_before);
        println!("  {recalls} directories recalled");
        // The canary of a silent mount causes recalls too.
        lacks_recalls &= recalls <= SETUP_RECALLS || fixture.effect(&plan.faults).silent.is_some();
        if let Some(slowest) = history.events.iter().max_by_key(|e| e.end - e.start) {
            println!("  slowest: {slowest}");
        }
        let hits_mount = |fault: &Fault| matches!(fault.target(), Target::Mount(_));
        let verdict = match history.error_of_survivor() {
            Some(call) if plan.faults.iter().all(hits_mount) => {
                Verdict::Violation(format!("no fault explains this error: {call}"))
            }
            _ => history.check(),
        };
        match verdict {
            Verdict::Linearizable(results) => {
                explained += results;
                println!("  {calls} calls, {results} results explained, errors {errors:?}");
            }
            Verdict::Undecided => {
                undecided.0 += 1;
                println!("  {calls} calls, undecided, errors {errors:?}");
            }
            Verdict::Violation(counterexample) => {
                println!("  VIOLATION (with {:?}): {counterexample}", history.lapses);
                save(fixture.dir(), &history);
                violations += 1;
                if violations >= number("VIOLATIONS", 1) {
                    break;
                }
            }
        }
    }
    drop(fixture);
    println!("{rounds} rounds, {recorded} calls, {explained} results explained");
    assert_eq!(violations, 0, "histories that are not linearizable");
    assert!(explained > 0, "no result was checked");
    assert!(!lacks_recalls, "no round has crossed delegations");
    undecided.assert_rare_in(rounds);
}

#[test]
fn a_local_directory_has_no_violations() {
    let (mut rng, dir) = (rng(), tempfile::tempdir().unwrap());
    let mut workers = [(); WORKERS].map(|()| Worker::start());
    let workloads = Workload::ALL
        .into_iter()
        .filter(|it| *it != Workload::Versions);
    for workload in workloads.cycle().take(number("ROUNDS", 16)) {
        let plan = Plan {
            workload,
            alone: None,
            faults: Vec::new(),
            outage: Duration::ZERO,
        };
        let root = Root {
            mount: 0,
            log: None,
            path: dir.path().to_owned(),
        };
        let history = round::run::<Fixture>(&plan, vec![root], None, &mut workers, &mut rng);
        assert_eq!(errors(&history), BTreeMap::new(), "{workload:?}");
        if let Verdict::Violation(counterexample) = history.check() {
            panic!("{workload:?}: {counterexample}");
        }
    }
}
