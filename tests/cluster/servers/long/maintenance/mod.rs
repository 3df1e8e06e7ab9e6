//! The maintenance drill: an operator changes disks and datanodes under load, and goes on as soon as the doctor says
//! "healthy". At that moment the disks must hold three good copies, or five good units, of all data from before the step.
//!
//! docs/design/testing.md has the options.

mod disasters;
mod disk;
mod fleet;
mod oracle;
mod steps;
mod stored;
mod writers;

use std::fmt::Debug;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use ozone_tests::content::{number, rng};
use ozone_tests::erasure;
use ozone_tests::s3::Gateway;
use ozone_tests::wait::{SetOnDrop, wait_for};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use disasters::Disaster;
use fleet::Fleet;
use oracle::Oracle;
use steps::Step;
use writers::Writers;

const TIMEOUT: Duration = Duration::from_secs(180);
/// Writes that must succeed before the first step, and while a disk is full or unmounted.
const WRITES: u64 = 10;

/// Takes the next kind from `deck`. Refills it with those of `all` that `KINDS` names, which may be none.
fn draw<T: Copy + Debug>(deck: &mut Vec<T>, all: &[T], rng: &mut StdRng) -> Option<T> {
    if deck.is_empty() {
        deck.extend(all);
        if let Ok(kinds) = std::env::var("KINDS") {
            deck.retain(|it| {
                kinds
                    .split(',')
                    .any(|kind| kind.eq_ignore_ascii_case(&format!("{it:?}")))
            });
        }
        deck.shuffle(rng);
    }
    deck.pop()
}

struct Drill<'a> {
    fleet: &'a mut Fleet,
    writers: &'a Writers,
    oracle: Oracle,
    rng: StdRng,
}

impl Drill<'_> {
    /// Asks the doctor. Panics if it says "healthy" and the disks disagree.
    fn diagnose(&mut self) -> Result<(), String> {
        self.writers.assert_no_failure();
        self.fleet.daemons.assert_running();
        let output = self.fleet.daemons.ozone(&["doctor"]);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if !output.status.success() {
            return Err(said);
        }
        let faults = self.faults();
        assert!(
            faults.is_empty(),
            "{} ranges lack copies: {:#?}\nThe doctor said: {said}",
            faults.len(),
            &faults[..faults.len().min(5)]
        );
        Ok(())
    }

    fn await_healthy(&mut self) {
        wait_for(TIMEOUT, || self.diagnose());
    }

    /// Waits for further writes. The doctor need not say "healthy" meanwhile, but must be right if it does.
    fn await_writes(&mut self) {
        let wanted = self.writers.count() + WRITES;
        wait_for(TIMEOUT, || {
            let said = self.diagnose();
            (self.writers.count() >= wanted)
                .then_some(())
                .ok_or(format!("the writers hang: {said:?}"))
        });
    }

    /// Waits for further writes, and for three copies of everything, while a disk stays full or absent.
    fn await_copies_elsewhere(&mut self) {
        self.await_writes();
        self.expect_acknowledged();
        wait_for(TIMEOUT, || {
            let said = self.diagnose();
            let fault = self.faults().pop();
            fault.map_or(Ok(()), |fault| Err(format!("{fault}\n{said:?}")))
        });
    }

    fn expect_acknowledged(&mut self) {
        self.oracle
            .expect(&self.fleet.daemons, self.writers.acknowledged());
    }

    fn faults(&mut self) -> Vec<String> {
        self.oracle.faults(self.fleet)
    }

    /// Each step begins with one of `disasters`, if there are any.
    fn run(&mut self, disasters: &[Disaster], steps: usize) {
        self.await_writes();
        self.await_healthy();
        let mut decks = (Vec::new(), Vec::new());
        for n in 1..=steps {
            let disaster = draw(&mut decks.0, disasters, &mut self.rng);
            let step = draw(&mut decks.1, &Step::ALL, &mut self.rng);
            assert!(disaster.is_some() || step.is_some(), "KINDS names no step");
            self.writers.delete_some();
            self.expect_acknowledged();
            let start = Instant::now();
            print!("step {n} at {}: ", time::OffsetDateTime::now_utc().time());
            if let Some(disaster) = disaster {
                self.survive(disaster);
                self.await_healthy();
            }
            if let Some(step) = step {
                self.take(step);
                self.await_healthy();
            }
            println!(
                "  healthy after {:.1?}, {} ranges checked, in {} stripes",
                start.elapsed(),
                self.oracle.ranges().count(),
                self.oracle.stripes()
            );
        }
        self.expect_acknowledged();
        self.await_healthy();
        assert_eq!(self.oracle.stripes() > 0, erasure::is_default());
    }
}

#[test]
fn maintenance_that_waits_for_healthy_never_leaves_fewer_than_three_copies() {
    drill(Fleet::start(1), &[], number("STEPS", 10));
}

#[test]
fn disasters_between_maintenance_steps_lose_only_what_their_runbooks_say() {
    let count = number("DISASTERS", 1);
    let kinds = if count == 1 {
        &Disaster::ALL[..1]
    } else {
        &Disaster::ALL
    };
    drill(Fleet::start(3), kinds, count);
}

fn drill(mut fleet: Fleet, disasters: &[Disaster], steps: usize) {
    let gateway = Gateway::start(&fleet.daemons, "root");
    let writers = Writers::new(&fleet.daemons, gateway.s3.clone());
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = SetOnDrop(&stop);
        scope.spawn(|| writers.append_on_mount(&stop));
        scope.spawn(|| writers.put_by_s3(&stop));
        Drill {
            fleet: &mut fleet,
            writers: &writers,
            oracle: Oracle::default(),
            rng: rng(),
        }
        .run(disasters, steps);
    });
    writers.assert_no_failure();
    writers.verify_all();
    println!("{} acknowledged writes", writers.count());
}
