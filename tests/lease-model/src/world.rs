//! The global state and its transitions: programs, two mounts, the OM, and the messages between them. Messages
//! may take any time, overtake one another and be repeated.

mod actions;
mod calls;

use std::rc::Rc;

use crate::checker::Model;
use crate::mount::{Cached, Mount, Renewal};
use crate::om::{Om, Reply, Request};
use crate::rules::{Rule, Rules};
use crate::spec::{Files, History, MOUNTS, Op, PROGRAMS, Ret};

/// Maximum requests in flight per program.
const MAX_IN_FLIGHT: usize = 3;

/// The programs and bounds of a scenario.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Config {
    pub(crate) rules: Rules,
    /// The mount that each program uses; `None` for a client that calls the OM directly.
    pub(crate) hosts: [Option<usize>; PROGRAMS],
    pub(crate) programs: [&'static [Op]; PROGRAMS],
    /// Lease duration at the OM, in ticks. 0 stops time, so that waiting for an expiry is a deadlock.
    pub(crate) lease: u8,
    /// Whether a mount's clock may skip one tick in four.
    pub(crate) drift: bool,
    /// Maximum number of duplicated requests.
    pub(crate) duplicates: u8,
    /// Maximum number of leader changes.
    pub(crate) failovers: u8,
    /// Maximum number of returns of the lease on the first name.
    pub(crate) returns: u8,
    /// Whether a mount may be busy, and take only the lease from the reply to a renewal.
    pub(crate) busy: bool,
    /// Whether mounts wait for the kernel to invalidate each name, which requires the directory lock.
    pub(crate) entry_lock: bool,
}

impl Config {
    /// Whether any program uses the mount.
    pub(crate) fn uses(&self, mount: usize) -> bool {
        self.hosts
            .iter()
            .zip(self.programs)
            .any(|(host, ops)| *host == Some(mount) && !ops.is_empty())
    }

    pub(crate) fn om_lease(&self) -> u8 {
        self.lease.max(1)
    }

    fn mount_lease(&self) -> u8 {
        match (self.drift && self.rules.has(Rule::Margin), self.lease) {
            (_, 0) => 1,
            (true, lease) => lease - 1,
            (false, lease) => lease,
        }
    }
}

impl Model for Config {
    type State = World;
    type Action = Action;
    type Fault = Fault;

    const RULES: &[Rule] = &Rule::LEASES;

    fn with_rules(self, rules: Rules) -> Self {
        Self { rules, ..self }
    }

    fn initial(&self) -> World {
        World::new(self)
    }

    fn successors(&self, world: &World, found: impl FnMut(Action, World)) {
        world.successors(self, found);
    }

    fn fault(world: &World) -> Option<Fault> {
        world.fault
    }

    fn describe(&self, trace: &[Action]) -> Vec<String> {
        let mut world = World::new(self);
        let step = |action: &Action| {
            let text = world.describe(*action, self);
            world.trace_results = Some(Vec::new());
            world.act(*action, self);
            let results = world.trace_results.take().unwrap_or_default().join(", ");
            let arrow = if results.is_empty() { "" } else { "  => " };
            format!("{text}{arrow}{results}")
        };
        trace.iter().map(step).collect()
    }
}

/// The stage of a program's system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    Idle,
    /// Waits for a lookup.
    LookingUp(usize),
    /// Waits for the OM to perform the operation.
    Calling,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Program {
    /// Number of completed operations.
    done: usize,
    stage: Stage,
    /// The results of the kernel's lookups for this call.
    found: [Cached; 2],
    /// An invalidation has arrived since the pending request was sent.
    stale: bool,
    /// The id of the last request.
    request_id: u8,
    /// Requests in flight, including duplicates.
    net: [Option<Request>; MAX_IN_FLIGHT],
    reply: Option<Reply>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Start(usize),
    /// A copy of a request reaches the OM.
    Request(usize, usize),
    /// The OM resumes a blocked request.
    Proceed(usize),
    Reply(usize),
    Repeat(usize),
    Renew(usize),
    Renewal(usize),
    RenewalReply(usize),
    BusyReply(usize),
    /// A mount gives up a lease.
    GiveUp(usize),
    /// The return reaches the OM.
    Return(usize),
    KernelInvalidate(usize),
    FailOver,
    /// Time advances. The given mount's clock skips this tick.
    Tick(Option<usize>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Fault {
    /// No order of the operations explains this outcome.
    NotLinearizable(usize, Op, Ret),
    /// Deadlock: a program waits, and no action is possible.
    Deadlock,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct World {
    om: Om,
    mounts: [Mount; MOUNTS],
    programs: [Program; PROGRAMS],
    history: Rc<History>,
    duplicates: u8,
    failovers: u8,
    returns: u8,
    pub(crate) fault: Option<Fault>,
    /// The results of system calls, while a trace is printed.
    pub(crate) trace_results: Option<Vec<String>>,
}

impl World {
    pub(crate) fn new(config: &Config) -> Self {
        let program = Program {
            done: 0,
            stage: Stage::Idle,
            found: [Cached::Unknown; 2],
            stale: false,
            request_id: 0,
            net: [None; MAX_IN_FLIGHT],
            reply: None,
        };
        Self {
            om: Om::new(config.om_lease()),
            mounts: std::array::from_fn(|_| Mount::new(config.mount_lease())),
            programs: std::array::from_fn(|_| program.clone()),
            history: Rc::new(History::new(Files::default())),
            duplicates: config.duplicates,
            failovers: config.failovers,
            returns: config.returns,
            fault: None,
            trace_results: None,
        }
    }

    /// Calls `found` with each possible action and the resulting state.
    pub(crate) fn successors(&self, config: &Config, mut found: impl FnMut(Action, World)) {
        let mut any = false;
        for action in self.actions(config) {
            let mut next = self.clone();
            if next.act(action, config) && next != *self {
                any = true;
                found(action, next);
            }
        }
        let waits = self
            .programs
            .iter()
            .zip(config.programs)
            .any(|(program, ops)| program.done < ops.len());
        if !any && waits {
            let stuck = World {
                fault: Some(Fault::Deadlock),
                ..self.clone()
            };
            found(Action::Tick(None), stuck);
        }
    }

    /// Candidates for the next action. [`World::act`] rejects the impossible ones.
    fn actions(&self, config: &Config) -> Vec<Action> {
        let mut actions = Vec::with_capacity(16);
        let mut add = |possible: bool, action: Action| {
            if possible {
                actions.push(action);
            }
        };
        for (number, program) in self.programs.iter().enumerate() {
            add(
                program.stage == Stage::Idle && program.done < config.programs[number].len(),
                Action::Start(number),
            );
            add(program.reply.is_some(), Action::Reply(number));
            add(self.om.is_serving(number), Action::Proceed(number));
            for (copy, request) in program.net.iter().enumerate() {
                add(
                    request.is_some() && !self.om.is_serving(number),
                    Action::Request(number, copy),
                );
            }
            add(
                self.duplicates > 0 && program.net[0].is_some(),
                Action::Repeat(number),
            );
        }
        for (number, mount) in self
            .mounts
            .iter()
            .enumerate()
            .filter(|(number, _)| config.uses(*number))
        {
            add(
                true,
                match mount.renewal {
                    Renewal::None => Action::Renew(number),
                    Renewal::Sent { .. } => Action::Renewal(number),
                    Renewal::Replied { .. } => Action::RenewalReply(number),
                },
            );
            add(config.busy, Action::BusyReply(number));
            add(
                self.returns > 0 && !mount.is_returning,
                Action::GiveUp(number),
            );
            add(mount.is_returning, Action::Return(number));
            add(mount.deferred != 0, Action::KernelInvalidate(number));
            add(
                config.drift && mount.steady == 0,
                Action::Tick(Some(number)),
            );
        }
        add(self.failovers > 0, Action::FailOver);
        add(config.lease > 0, Action::Tick(None));
        actions
    }

    fn op(&self, program: usize, config: &Config) -> Option<Op> {
        config.programs[program]
            .get(self.programs[program].done)
            .copied()
    }

    /// The unique id of a program's current operation.
    fn mark(&self, program: usize) -> u8 {
        (program * 8 + self.programs[program].done + 1) as u8
    }

    /// Whether a system call on the mount holds the directory lock. All changes do.
    fn directory_in_use(&self, mount: usize, config: &Config) -> bool {
        (0..PROGRAMS)
            .filter(|program| config.hosts[*program] == Some(mount))
            .any(|program| {
                let changes = self.op(program, config).map_or(0, Op::changes);
                self.programs[program].stage != Stage::Idle && changes != 0
            })
    }

    /// Marks the pending replies of a mount as not cacheable.
    fn mark_replies_stale(&mut self, mount: usize, config: &Config) {
        for program in (0..PROGRAMS).filter(|program| config.hosts[*program] == Some(mount)) {
            self.programs[program].stale |= self.programs[program].stage != Stage::Idle;
        }
    }
}
