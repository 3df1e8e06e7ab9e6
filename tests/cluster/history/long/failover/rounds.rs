//! Leaders fail round after round, while the clients of the history checker and ledger clients work.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use ozone_tests::content::{number, rng};
use ozone_tests::fsck::FsckOutcome;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::cluster::{Cluster, Role, Server};
use super::faults::Failure;
use super::ledger::Interface;
use super::load::Load;
use super::pauses::Pauses;
use crate::check::Verdict;
use crate::long::client::Root;
use crate::long::plan::{Deck, MAX_SILENCE, Plan};
use crate::long::process::Mount;
use crate::long::remote::{BUCKET, Remote};
use crate::long::round;
use crate::long::round::{Effect, UnderTest};
use crate::long::worker::Worker;
use crate::long::workloads::Workload;
use crate::long::{WORKERS, errors, save};

/// The bucket of the ledger clients, and that of the one whose mount is alone and therefore buffers.
const SHARED: &str = "shared";
const ALONE: &str = "alone";
/// The clients of the history checker: its workers, S3 and the shell.
const CHECKED_CLIENTS: usize = WORKERS + 2;
/// The time from one fault to the next in a run of some `MINUTES`.
const PERIOD: Duration = Duration::from_secs(10);
/// The shortest duration of a fault in such a run, and otherwise. A fault also lasts until all clients have recovered.
const LONG_OUTAGE: Duration = Duration::from_secs(5);
const SHORT_OUTAGE: Duration = Duration::from_secs(2);

/// A failure and its target: the leader of the OMs, that of the SCMs, or both and a random datanode.
const FAULTS: [&str; 18] = [
    "kill-om",
    "kill-all",
    "stop-all",
    "isolate-all",
    "split-all",
    "behind-all",
    "ahead-all",
    "kill-scm",
    "stop-om",
    "stop-scm",
    "isolate-om",
    "isolate-scm",
    "split-om",
    "split-scm",
    "ahead-om",
    "ahead-scm",
    "behind-om",
    "behind-scm",
];
/// A run without options has only the first faults.
const QUICK_FAULTS: usize = 6;

/// What happens to the first mount during a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Silence {
    None,
    /// SIGSTOP, later SIGCONT.
    Stop,
    /// All packets from and to its host vanish.
    Isolate,
}

const SILENCES: [Silence; 4] = [
    Silence::None,
    Silence::None,
    Silence::Stop,
    Silence::Isolate,
];

fn parse(fault: &str) -> (Failure, &str) {
    let (failure, target) = fault.split_once('-').unwrap();
    let failure = match failure {
        "kill" => Failure::Kill,
        "stop" => Failure::Stop,
        "isolate" => Failure::Isolate,
        "split" => Failure::Split,
        "ahead" => Failure::Clock(1),
        "behind" => Failure::Clock(-1),
        other => panic!("{other} is no failure"),
    };
    (failure, target)
}

struct Stage {
    load: Load,
    /// Those of the history checker. The first has a host of its own, and the last reads from followers.
    mounts: Vec<Mount>,
    alone: Mount,
    remote: Remote,
    cluster: Cluster,
    /// The name of the current fault, and its start.
    fault: (&'static str, Instant),
    silence: Silence,
    pauses: Pauses,
    /// Whether the ledger clients rest between faults, which shortens a run on a busy machine.
    rests: bool,
}

impl Stage {
    fn start(rests: bool, rng: &mut StdRng) -> Self {
        let mut cluster = Cluster::start(&[BUCKET, SHARED, ALONE]);
        let last: &[&str] = if cluster.all(Role::Om).len() > 1 {
            &["read=follower"]
        } else {
            &[]
        };
        let mounts = vec![
            cluster.mount(&[], Some(cluster.client_host())),
            cluster.mount(&[], None),
            cluster.mount(last, None),
        ];
        let mut stage = Self {
            load: Load::default(),
            mounts,
            alone: cluster.mount(&[], None),
            remote: cluster.start_gateway(),
            cluster,
            fault: ("", Instant::now()),
            silence: Silence::None,
            pauses: Pauses::default(),
            rests,
        };
        stage.load.set_resting(true);
        for client in 0..number("CLIENTS", 14).saturating_sub(CHECKED_CLIENTS) {
            stage.add_client(client, rng);
        }
        stage
    }

    fn add_client(&mut self, client: usize, rng: &mut StdRng) {
        let remote = Remote {
            bucket: SHARED,
            ..self.remote.clone()
        };
        let (kind, bucket, via) = match client % 6 {
            0 => (ALONE, ALONE, Interface::mount(&self.alone.root(ALONE))),
            1 => ("s3", SHARED, Interface::S3(remote)),
            2 => ("shell", SHARED, Interface::Shell(remote)),
            n => (
                "mount",
                SHARED,
                Interface::mount(&self.mounts[n - 3].root(SHARED)),
            ),
        };
        let name = format!("{kind}-{client}");
        self.cluster
            .succeed(&["fs", "-mkdir", &format!("/s3v/{bucket}/{name}")]);
        self.load.add(name, via, rng);
    }

    /// The faults for a name such as `kill-om`.
    fn faults(&self, name: &str, rng: &mut StdRng) -> Vec<(Failure, Server)> {
        let (failure, target) = parse(name);
        let leader = |role| self.cluster.leader(role);
        let servers = match target {
            "om" => vec![leader(Role::Om)],
            "scm" => vec![leader(Role::Scm)],
            _ => {
                let datanode = *self.cluster.all(Role::Datanode).choose(rng).unwrap();
                vec![leader(Role::Om), leader(Role::Scm), datanode]
            }
        };
        servers
            .into_iter()
            .map(|server| (failure, server))
            .collect()
    }

    fn set_silent(&self, is_silent: bool) {
        let (process, host) = (&self.mounts[0].process, self.cluster.client_host());
        match self.silence {
            Silence::None => {}
            Silence::Stop if is_silent => process.signal(Signal::SIGSTOP),
            Silence::Stop => process.signal(Signal::SIGCONT),
            Silence::Isolate => self.cluster.network.set_plugged(host, !is_silent),
        }
    }

    /// Waits until all ledger clients have recovered from an event, and records their pause.
    fn recover(&mut self, event: &str, began: Instant, complete: Instant) {
        self.load.await_progress(complete);
        let pauses = self.load.pauses(began);
        if let Some((pause, client)) = pauses.iter().max() {
            println!("  {event}: {client} paused longest, for {pause:.2?}");
        }
        for (pause, _) in pauses {
            self.pauses.record(event, pause);
        }
    }

    /// Stops the ledger clients, and compares their directories with the view of a new mount.
    fn verify(&mut self) {
        let (operations, clients) = std::mem::take(&mut self.load).finish();
        let mount = self.cluster.mount(&[], None);
        let mut views = [ALONE, SHARED].map(|bucket| Interface::mount(&mount.root(bucket)));
        for (client, (ledger, mut own)) in clients.into_iter().enumerate() {
            ledger
                .verify(&mut views[usize::from(client % 6 != 0)])
                .unwrap();
            ledger.verify(&mut own).unwrap();
        }
        self.cluster.assert_equal_replicas();
        FsckOutcome::by(self.cluster.command(&[])).assert_clean();
        println!("{operations} operations of ledger clients verified");
    }
}

impl UnderTest for Stage {
    type Fault = (Failure, Server);

    fn roots(&self) -> Vec<Root> {
        self.mounts.iter().map(|mount| mount.root(BUCKET)).collect()
    }

    fn remote(&self) -> Remote {
        self.remote.clone()
    }

    fn effect(&self, faults: &[Self::Fault]) -> Effect {
        let deposes =
            |(failure, server): &Self::Fault| server.role == Role::Om && failure.deposes();
        Effect {
            ends_all_leases: faults.iter().any(deposes),
            silent: (self.silence != Silence::None).then_some(0),
            killed: None,
        }
    }

    fn inject(&mut self, faults: &[Self::Fault]) {
        self.fault.1 = Instant::now();
        self.set_silent(true);
        for &(failure, server) in faults {
            failure.begin(&mut self.cluster, server);
        }
    }

    fn heal(&mut self, faults: &[Self::Fault]) {
        self.set_silent(false);
        let (name, mut began) = self.fault;
        let name = match self.silence {
            Silence::None => name,
            _ => "with a silent mount",
        };
        let is_tolerated = |(failure, server): &Self::Fault| {
            !failure.deposes() || !self.cluster.peers(*server).is_empty()
        };
        if faults.iter().all(is_tolerated) {
            for (failure, server) in faults {
                if failure.deposes() && server.role != Role::Datanode {
                    self.cluster.leader_among(&self.cluster.peers(*server));
                }
            }
            self.recover(name, began, Instant::now());
            began = Instant::now();
        }
        for &(failure, server) in faults {
            failure.end(&mut self.cluster, server);
        }
        for &(_, server) in faults {
            self.cluster.await_health(server);
        }
        self.recover(&format!("{name}, its end"), began, Instant::now());
        self.load.set_resting(self.rests);
    }
}

#[test]
fn programs_only_pause_while_leaders_fail() {
    let (mut rng, minutes) = (rng(), number("MINUTES", 0) as u64);
    let is_quick = minutes == 0 && std::env::var_os("FAULTS").is_none();
    let mut faults = Deck::selected(
        "FAULTS",
        &FAULTS[..if is_quick { QUICK_FAULTS } else { FAULTS.len() }],
    );
    let mut workloads = Deck::selected("WORKLOADS", &Workload::ALL);
    let mut silences = Deck::selected("SILENCES", &SILENCES);
    let mut stage = Stage::start(minutes == 0, &mut rng);
    let mut workers = [(); WORKERS].map(|()| Worker::start());
    let start = Instant::now();
    let (mut rounds, mut explained, mut undecided) = (0, 0, crate::long::Undecided::default());
    while rounds < number("ROUNDS", faults.cards().len())
        || start.elapsed().as_secs() < 60 * minutes
        || undecided.needs_more_than(rounds)
    {
        rounds += 1;
        let (name, began) = (faults.draw(&mut rng), Instant::now());
        stage.silence = silences.draw(&mut rng);
        let is_silent = stage.silence != Silence::None;
        let plan = Plan {
            workload: workloads.draw(&mut rng),
            alone: rng
                .random_bool(if is_silent { 0.6 } else { 0.2 })
                .then_some(0),
            faults: stage.faults(name, &mut rng),
            outage: match (minutes, is_silent) {
                (0, _) => SHORT_OUTAGE,
                (_, false) => LONG_OUTAGE,
                (_, true) => rng.random_range(LONG_OUTAGE..=MAX_SILENCE),
            },
        };
        let now = time::OffsetDateTime::now_utc().time();
        let servers: Vec<_> = plan
            .faults
            .iter()
            .map(|(_, server)| server.to_string())
            .collect();
        println!(
            "round {rounds} at {now}: {name} {servers:?} for {:.1?}, silence {:?}, {:?}",
            plan.outage, stage.silence, plan.workload
        );
        stage.fault.0 = name;
        stage.load.set_resting(false);
        let history = round::run(
            &plan,
            stage.roots(),
            Some(&mut stage),
            &mut workers,
            &mut rng,
        );
        if let Some(slowest) = history.events.iter().max_by_key(|e| e.end - e.start) {
            println!("  slowest shared call: {slowest}");
        }
        let (verdict, errors) = (history.check(), errors(&history));
        if matches!(verdict, Verdict::Violation(_)) || !errors.is_empty() {
            save(stage.cluster.dir(), &history);
        }
        match verdict {
            Verdict::Linearizable(results) => explained += results,
            Verdict::Undecided => undecided.0 += 1,
            Verdict::Violation(counterexample) => panic!("not linearizable: {counterexample}"),
        }
        assert_eq!(errors, BTreeMap::new(), "programs have seen errors");
        if minutes > 0 {
            thread::sleep(PERIOD.saturating_sub(began.elapsed()));
        }
    }
    println!(
        "{rounds} rounds, {explained} results explained, {} rounds undecided\n{}",
        undecided.0, stage.pauses
    );
    stage.verify();
    assert!(explained > 0, "no result was checked");
    undecided.assert_rare_in(rounds);
}
