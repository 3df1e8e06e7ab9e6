//! Runs one round. All clients start a few operations at each tick, which makes races likely and needs little CPU.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use ozone_tests::wait::wait_for;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::check::model::{Op, Outcome};
use crate::check::{Event, History, Via};
use crate::long::TIMEOUT;
use crate::long::client::{Client, Root, Shared};
use crate::long::lapses::{Canary, Lapses, await_current_pages};
use crate::long::plan::Plan;
use crate::long::remote::Remote;
use crate::long::worker::Worker;
use crate::long::workloads::{INITIAL, Program, Workload, versions};

/// Ticks in each phase: before, during and after the faults.
const TICKS: u32 = 6;
const STEPS_PER_TICK: usize = 3;
/// The time before and after the faults.
const CALM: Duration = Duration::from_millis(600);
/// Time for a mount that works alone to get and use its delegations.
const ALONE: Duration = Duration::from_millis(2400);
/// A client stops after this many changes with an unknown result: each multiplies the cost of the search.
const MAX_UNKNOWN: usize = 2;

/// The consequences of faults for the mounts, which are given by their index among the roots.
#[derive(Clone, Copy, Default)]
pub(crate) struct Effect {
    pub(crate) ends_all_leases: bool,
    /// Stopped or cut off.
    pub(crate) silent: Option<usize>,
    pub(crate) killed: Option<usize>,
}

/// A cluster with mounts, and its faults.
pub(crate) trait UnderTest {
    type Fault: Copy;

    /// The bucket in each mount.
    fn roots(&self) -> Vec<Root>;
    fn remote(&self) -> Remote;
    fn effect(&self, faults: &[Self::Fault]) -> Effect;
    fn inject(&mut self, faults: &[Self::Fault]);
    fn heal(&mut self, faults: &[Self::Fault]);
}

struct Actor<'a> {
    client: Client<'a>,
    program: Box<dyn Program>,
    /// Whether the worker is in the directory of the round, and has its files open.
    ready: bool,
}

impl Actor<'_> {
    fn act(&mut self, ticks: &Receiver<()>) {
        for () in ticks {
            let unknown = self
                .client
                .events
                .iter()
                .filter(|e| e.failed() && e.op.is_change());
            if unknown.count() >= MAX_UNKNOWN {
                break;
            }
            match self.client.via {
                Via::Shell => self.program.remote_step(&mut self.client),
                Via::S3 => {
                    (0..STEPS_PER_TICK).for_each(|_| self.program.remote_step(&mut self.client))
                }
                Via::Mount(_) => self.steps_on_mount(),
            }
        }
        self.finish();
    }

    fn steps_on_mount(&mut self) {
        if !self.prepare() {
            return;
        }
        for _ in 0..STEPS_PER_TICK {
            let before = self.client.events.len();
            self.program.step(&mut self.client);
            if self.client.events[before..].iter().any(Event::failed) {
                self.finish();
                self.ready = false;
                return;
            }
        }
    }

    fn finish(&mut self) {
        if self.ready {
            self.program.finish(&mut self.client);
        }
    }

    /// Enters the current mount of this client, if necessary. Returns whether the client can go on.
    fn prepare(&mut self) -> bool {
        if self.ready || self.client.worker.is_none() {
            return true;
        }
        let client = &mut self.client;
        let roots = client.shared.roots.lock().unwrap().clone();
        let root = &roots[client.id % roots.len()];
        let (dir, start) = (root.path.join(&client.shared.dir), client.now());
        client.via = Via::Mount(root.mount);
        match client.worker().enter(&dir) {
            Ok(_) => self.ready = self.program.open(client),
            Err(errno) => client.record(start, Op::Other("chdir"), Outcome::Failed(errno)),
        }
        self.ready
    }

    fn observe(mut self) -> Vec<Event> {
        if self.prepare() {
            self.program.observe(&mut self.client);
        }
        if let Some(worker) = self.client.worker {
            worker.enter("/".as_ref()).unwrap();
        }
        self.client.events
    }
}

/// Creates a directory with durable content, and returns its name.
pub(crate) fn set_up(worker: &mut Worker, root: &Root, requests: &[String]) -> String {
    wait_for(TIMEOUT, || {
        let dir = format!("{:016x}", rand::random::<u64>());
        worker.enter(&root.path)?;
        for request in ["open dir . RDONLY", &format!("mkdir {dir}"), "fsync dir"] {
            worker.call(request)?;
        }
        worker.enter(&root.path.join(&dir))?;
        worker.call("open dir . RDONLY")?;
        for request in requests {
            worker.call(request)?;
        }
        worker.call("fsync dir")?;
        Ok(dir)
    })
}

/// Moves the roots to the bucket of the other interfaces.
fn in_bucket(mut roots: Vec<Root>, remote: Option<&Remote>) -> Vec<Root> {
    if let Some(remote) = remote {
        for root in &mut roots {
            root.path.set_file_name(remote.bucket);
        }
    }
    roots
}

/// Returns right after the last tick. A busy client misses ticks.
fn tick(clients: &[SyncSender<()>], time: Duration) {
    for _ in 0..TICKS {
        thread::sleep(time / TICKS);
        for client in clients {
            let _ = client.try_send(());
        }
    }
}

/// Sends the ticks, injects the faults and heals them. Returns the time of the faults.
fn drive<C: UnderTest>(
    plan: &Plan<C::Fault>,
    fixture: &mut C,
    shared: &Shared,
    clients: &[SyncSender<()>],
    lapses: &mut Lapses,
    canary: Option<Canary>,
    rng: &mut StdRng,
) -> Range<Duration> {
    match plan.alone {
        Some(mount) => tick(
            &[
                clients[mount].clone(),
                clients[mount + fixture.roots().len()].clone(),
            ],
            ALONE,
        ),
        None if plan.workload == Workload::Holders => tick(clients, ALONE),
        None => tick(clients, CALM),
    }
    thread::sleep(Duration::from_micros(rng.random_range(0..20_000)));
    lapses.before_fault();
    let began = shared.start.elapsed();
    fixture.inject(&plan.faults);
    let canary = canary.map(|it| thread::spawn(|| it.overwrite()));
    tick(clients, plan.outage);
    fixture.heal(&plan.faults);
    let healed = shared.start.elapsed();
    *shared.roots.lock().unwrap() = in_bucket(fixture.roots(), shared.remote.as_ref());
    tick(clients, CALM);
    if let Some(canary) = canary {
        canary.join().expect("the silent mount drops its pages");
    }
    began..healed
}

/// Worker `n` uses root `n` modulo their number; there are two or more for each. Without a cluster there are no faults.
pub(crate) fn run<C: UnderTest>(
    plan: &Plan<C::Fault>,
    roots: Vec<Root>,
    fixture: Option<&mut C>,
    workers: &mut [Worker],
    rng: &mut StdRng,
) -> History {
    let (requests, initial) = plan.workload.setup();
    let effect = fixture.as_ref().map(|fixture| fixture.effect(&plan.faults));
    let effect = effect.unwrap_or_default();
    let killed = effect.killed.map(|index| Via::Mount(roots[index].mount));
    let mut lapses = Lapses::watch(&roots);
    // A mount that works alone must have the bucket to itself.
    let watched = effect
        .silent
        .filter(|_| plan.alone.is_none() && roots.len() > 1);
    let canary = watched.map(|index| Canary::new(&roots[index], &roots[(index + 1) % roots.len()]));
    let mut remote = fixture.as_ref().map(|fixture| fixture.remote());
    if plan.workload == Workload::Versions {
        remote = remote.map(versions::create_bucket);
    }
    let roots = in_bucket(roots, remote.as_ref());
    let first = plan.alone.unwrap_or(0);
    let shared = Shared {
        dir: set_up(&mut workers[first], &roots[first], &requests),
        start: Instant::now(),
        roots: Mutex::new(roots),
        remote,
        next_value: AtomicUsize::new(usize::from(INITIAL) + 1),
    };
    let mut interfaces: Vec<_> = workers
        .iter_mut()
        .map(|worker| (Via::Mount(0), Some(worker)))
        .collect();
    if fixture.is_some() {
        interfaces.extend([(Via::S3, None), (Via::Shell, None)]);
    }
    let mut actors = Vec::new();
    for (id, (via, worker)) in interfaces.into_iter().enumerate() {
        let client = Client {
            id,
            via,
            rng: StdRng::from_rng(rng),
            shared: &shared,
            worker,
            events: Vec::new(),
        };
        actors.push(Actor {
            client,
            program: plan.workload.program(),
            ready: false,
        });
    }
    let outage = thread::scope(|scope| {
        let mut clients = Vec::new();
        for actor in &mut actors {
            let (sender, ticks) = sync_channel(1);
            clients.push(sender);
            scope.spawn(move || actor.act(&ticks));
        }
        let Some(fixture) = fixture else {
            (0..3).for_each(|_| tick(&clients, CALM / 10));
            return Range::default();
        };
        drive(plan, fixture, &shared, &clients, &mut lapses, canary, rng)
    });
    // Before the opens of the last reads, which would drop the pages.
    if matches!(plan.workload, Workload::Appends | Workload::Overwrites) {
        let workers = actors
            .iter_mut()
            .filter_map(|it| it.client.worker.as_deref_mut());
        workers.for_each(await_current_pages);
    }
    let mut events: Vec<_> = actors.into_iter().flat_map(Actor::observe).collect();
    events.sort_by_key(|event| event.start);
    History {
        initial,
        lapses: lapses.finish(effect, &outage, &events),
        events,
        killed: Vec::from_iter(killed.map(|via| (via, outage.start))),
        returned: Vec::new(),
    }
}
