//! The global state, its transitions, and the comparison with the true tree.

use super::Config;
use super::mount::Mount;
use super::om::{Om, Reply, Request};
use super::tree::{DATA, FILE, Objects, Op, P, Q, Ret, Tree};
use crate::rules::Rule;
use crate::spec::{MOUNTS, PROGRAMS};

/// Most actions name a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// The mount answers the next operation from its cache, or buffers it.
    Local(usize),
    /// The next operation reaches the OM.
    Send(usize),
    /// The mount requests the delegation of a directory, or of the content.
    Ask(usize, Objects),
    /// The OM works on the client's request.
    Serve(usize),
    Receive(usize),
    /// The OM works on the first change of the mount's queue.
    Batch(usize),
    /// The mount receives its notices.
    Notify(usize),
    Return(usize),
    AcknowledgeReset(usize),
    Expire(usize),
    Failover,
    /// No other action is possible.
    Wait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Fault {
    /// An operation has another result than on the true tree.
    WrongResult,
    /// A change that was buffered under a valid lease is refused, or applied in another order.
    LostChange,
    Deadlock,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Program {
    /// Number of completed operations.
    done: u8,
    /// The directories that it has requested for the next one.
    asked: Objects,
    request: Option<Request>,
    reply: Option<Reply>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct World {
    om: Om,
    mounts: [Mount; MOUNTS],
    programs: [Program; PROGRAMS],
    pauses: u8,
    failovers: u8,
    fault: Option<Fault>,
}

impl World {
    pub(super) fn new(config: &Config) -> Self {
        let lacks_q = config.programs.iter().any(|ops| ops.contains(&Op::Mkdir));
        let mut world = Self {
            om: Om::new(Tree::new(config.links, lacks_q)),
            pauses: config.pauses,
            failovers: config.failovers,
            ..Self::default()
        };
        for action in config.prelude {
            world.act(*action, config);
        }
        world
    }

    pub(super) fn fault(&self) -> Option<Fault> {
        self.fault
    }

    pub(super) fn successors(&self, config: &Config, mut found: impl FnMut(Action, World)) {
        use Action::*;
        let calls = (0..PROGRAMS).flat_map(|n| [Send(n), Serve(n), Receive(n)]);
        let of_mount = |n| {
            [
                Local(n),
                Ask(n, P),
                Ask(n, Q),
                Ask(n, DATA),
                Batch(n),
                Notify(n),
                Return(n),
                AcknowledgeReset(n),
                Expire(n),
            ]
        };
        let (mut progresses, mut next) = (false, self.clone());
        for action in calls
            .chain((0..MOUNTS).flat_map(of_mount))
            .chain([Failover])
        {
            next.act(action, config);
            if next != *self {
                progresses |= !matches!(action, Expire(_) | Failover);
                found(action, std::mem::replace(&mut next, self.clone()));
            }
        }
        let has_work = (0..PROGRAMS).any(|client| self.next_op(client, config).is_some())
            || self.mounts.iter().any(|mount| !mount.queue().is_empty());
        if has_work && !progresses {
            next.fault = Some(Fault::Deadlock);
            found(Wait, next);
        }
    }

    /// Performs an action, and describes it.
    pub(super) fn narrate(&mut self, action: Action, config: &Config) -> String {
        let before = self.clone();
        self.act(action, config);
        let detail = match action {
            Action::Local(client) | Action::Send(client) => {
                before.next_op(client, config).map(|op| format!("{op:?}"))
            }
            Action::Serve(client) => Some(match self.programs[client].reply {
                Some(reply) => format!("{:?}", reply.ret),
                None if self.programs[client].request.is_none() => "answered".to_owned(),
                None => format!("{:?}", self.om.stage(client)),
            }),
            Action::Batch(mount) if self.mounts != before.mounts => {
                Some(format!("applies {:?}", before.mounts[mount].queue()[0].op))
            }
            Action::Batch(mount) => Some(format!("{:?}", self.om.stage(PROGRAMS + mount))),
            Action::Notify(mount) => Some(format!("{:?}", { before }.om.take_notices(mount))),
            _ => None,
        };
        format!("{action:?} {}", detail.unwrap_or_default())
    }

    fn next_op(&self, client: usize, config: &Config) -> Option<Op> {
        config.programs[client]
            .get(usize::from(self.programs[client].done))
            .copied()
    }

    /// The next operation of a program that waits for no reply.
    fn ready_op(&self, client: usize, config: &Config) -> Option<Op> {
        self.next_op(client, config)
            .filter(|_| self.programs[client].request.is_none())
    }

    /// An impossible action changes nothing.
    fn act(&mut self, action: Action, config: &Config) -> Option<()> {
        let rules = config.rules;
        match action {
            Action::Local(mount) => {
                let (op, before) = (self.ready_op(mount, config)?, self.true_tree()?);
                let ret = self.mounts[mount].execute(op, rules)?;
                self.verify(before, Some((op, ret)));
                self.complete(mount);
            }
            Action::Send(client) => {
                let op = self.ready_op(client, config)?;
                let objects = self.true_tree()?.objects(op) | self.om.tree().objects(op);
                if !self
                    .mounts
                    .get(client)
                    .is_some_and(|mount| mount.has_queued(objects))
                {
                    self.send(client, Request::Call(op));
                    self.act(Action::Serve(client), config);
                }
            }
            Action::Ask(mount, dir) => {
                let (op, tree) = (self.ready_op(mount, config)?, self.true_tree()?);
                let objects = tree.objects(op);
                let useful = objects | if objects & FILE == 0 { 0 } else { tree.links() };
                if !op.is_read()
                    && useful & dir & !self.programs[mount].asked != 0
                    && self.mounts[mount].may_ask(dir, rules)
                {
                    self.programs[mount].asked |= dir;
                    self.send(mount, Request::Delegate(dir));
                }
            }
            Action::Serve(client) if self.programs[client].reply.is_none() => {
                let (request, before) = (self.programs[client].request?, self.true_tree()?);
                let reply = self.om.advance(client, request, rules)?;
                self.programs[client].reply = Some(reply);
                if let Request::Call(op) = request {
                    self.verify(before, Some((op, reply.ret)));
                }
                // The delay of a reply matters only if it grants something.
                if reply.leased | reply.granted == 0 {
                    self.act(Action::Receive(client), config);
                }
            }
            Action::Receive(client) => {
                let reply = self.programs[client].reply.take()?;
                if let Some(mount) = self.mounts.get_mut(client) {
                    mount.receive(reply.tree, reply.leased, reply.granted, rules);
                }
                if let Some(Request::Call(_)) = self.programs[client].request.take() {
                    self.complete(client);
                }
            }
            Action::Batch(mount) => {
                let (op, before) = (self.mounts[mount].queue().first()?.op, self.true_tree()?);
                let reply = self
                    .om
                    .advance(PROGRAMS + mount, Request::Batch(op), rules)?;
                let part = self.mounts[mount].complete_part();
                self.verify(before, part.late.then_some((op, reply.ret)));
            }
            Action::Notify(mount) => self.notify(mount, config),
            Action::Return(mount) => self
                .om
                .returned(mount, self.mounts[mount].finish_return(rules)?),
            Action::AcknowledgeReset(mount) => {
                self.mounts[mount]
                    .finish_reset()
                    .then(|| self.om.was_reset(mount))?;
            }
            Action::Expire(mount) if !config.programs[mount].is_empty() => {
                self.pauses = self.pauses.checked_sub(1)?;
                self.mounts[mount].expire();
                self.om.expire(mount);
                self.fault = self.true_tree().is_none().then_some(Fault::LostChange);
            }
            Action::Failover => {
                self.failovers = self.failovers.checked_sub(1)?;
                self.mounts.iter_mut().for_each(Mount::forget_notices);
                self.om.fail_over();
            }
            Action::Serve(_) | Action::Expire(_) | Action::Wait => {}
        }
        Some(())
    }

    fn notify(&mut self, mount: usize, config: &Config) {
        let notices = self.om.take_notices(mount);
        self.mounts[mount].handle(notices);
        let ends_reads = notices.reset || notices.invalidate & FILE != 0;
        if ends_reads && self.mounts[mount].is_open() && config.rules.has(Rule::ReportOpens) {
            self.om.report_open(mount);
        }
    }

    fn send(&mut self, client: usize, request: Request) {
        self.programs[client].request = Some(request);
        if let Some(mount) = self.mounts.get_mut(client) {
            mount.begin_request(request);
        }
    }

    fn complete(&mut self, client: usize) {
        self.programs[client].done += 1;
        self.programs[client].asked = 0;
    }

    /// Returns `None` if the OM would refuse a queued change that is not late.
    fn true_tree(&self) -> Option<Tree> {
        let mut tree = self.om.tree();
        let mut parts = self.mounts.iter().flat_map(Mount::queue);
        parts
            .all(|part| part.late || tree.apply(part.op) == Ret::Done)
            .then_some(tree)
    }

    /// Checks that a step has changed the true tree by `effect` only.
    fn verify(&mut self, mut tree: Tree, effect: Option<(Op, Ret)>) {
        if effect.is_some_and(|(op, ret)| tree.apply(op) != ret) {
            self.fault = Some(Fault::WrongResult);
        } else if self.true_tree() != Some(tree) {
            self.fault = Some(Fault::LostChange);
        }
    }
}
