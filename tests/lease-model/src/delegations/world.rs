//! The global state, its transitions, and the comparison with the true tree.

use ozone_model::grants::{ALL_BYTES, NO_BYTES};

use super::grants::{Extent, RECALLABLE, Record, Return, Session};
use super::mount::Mount;
use super::om::{Om, Reply, Request};
use super::tree::{DIRECTORIES, FILE, Objects, Op, P, Q, Ret, Tree};
use super::{Budget, Config};
use crate::rules::{Rule, Rules};
use crate::spec::{MOUNTS, PROGRAMS};

/// In the place of an object: all bytes of the file, as its only writer gets them.
const WHOLE: Objects = 8;

/// Most actions name a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// The mount answers the next operation from its cache, or buffers it.
    Local(usize),
    /// The next operation reaches the OM.
    Send(usize),
    /// The mount requests the delegation of a directory, or of the bytes that it writes next.
    Ask(usize, Objects),
    /// The mount requests the row of the file, through its name in the first directory.
    AskLinks(usize),
    /// The OM works on the client's request.
    Serve(usize),
    Receive(usize),
    /// The OM applies the first change of the mount's queue.
    Batch(usize),
    /// The OM applies the mount's buffered writes.
    Commit(usize),
    /// The mount receives its notices.
    Notify(usize),
    Answer(usize, Objects),
    /// The mount reports the writes that delay its answer.
    Report(usize),
    Release(usize),
    /// The copy of a return or a release arrives.
    Repeat,
    ClearRecord(usize),
    Expire(usize),
    Halt,
    Evict,
    /// The evicted mount learns of that, and opens a new session.
    Restart,
    Failover,
    /// No other action is possible.
    Wait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Fault {
    /// An operation has another result than on the true tree.
    WrongResult,
    /// A buffered change is refused or applied in another order, or that of an evicted session is applied.
    LostChange,
    Starvation,
    Deadlock,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Message {
    Return(Return),
    /// With the id of its call.
    Release(u8),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Program {
    /// Number of completed operations.
    done: u8,
    /// The delegations that it has requested for the next one.
    asked: Objects,
    request: Option<Request>,
    reply: Option<Reply>,
    /// The results of the pending read on each true tree since it began.
    results: Vec<Ret>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct World {
    om: Om,
    mounts: [Mount; MOUNTS],
    programs: [Program; PROGRAMS],
    /// A mount's message that will arrive again.
    copy: Option<(usize, Message)>,
    /// The state of the first mount.
    is_halted: bool,
    is_evicted: bool,
    budget: Budget,
    fault: Option<Fault>,
}

fn spend(count: &mut u8) -> Option<()> {
    *count = count.checked_sub(1)?;
    Some(())
}

impl World {
    pub(super) fn new(config: &Config) -> Self {
        let lacks_q = config.programs.iter().any(|ops| ops.contains(&Op::Mkdir));
        let mut world = Self {
            om: Om::new(Tree::new(config.links, lacks_q)),
            budget: config.budget,
            ..Self::default()
        };
        // The record matters only to a new leader.
        if config.budget.failovers == 0 {
            for session in &mut world.om.sessions {
                session.record = Record::Listed;
            }
        }
        world
    }

    pub(super) fn fault(&self) -> Option<Fault> {
        self.fault.or(self.om.starves.then_some(Fault::Starvation))
    }

    /// Candidates for the next action.
    fn actions(&self, config: &Config) -> Vec<Action> {
        use Action::*;
        let mut actions = vec![Repeat, Halt, Evict, Failover];
        for client in (0..PROGRAMS).filter(|client| !config.programs[*client].is_empty()) {
            actions.push(Serve(client));
            if client < MOUNTS {
                actions.extend([Expire(client), ClearRecord(client)]);
            }
            if client == 0 && self.is_halted {
                continue;
            }
            actions.extend([Send(client), Receive(client)]);
            if client < MOUNTS {
                actions.extend(
                    [Local, Batch, Commit, Notify, Report, Release].map(|action| action(client)),
                );
                actions.extend([P, Q, FILE, WHOLE].map(|object| Ask(client, object)));
                actions.extend(config.asks_links.then_some(AskLinks(client)));
                actions.extend(RECALLABLE.map(|object| Answer(client, object)));
            }
        }
        actions.extend((!self.is_halted).then_some(Restart));
        actions
    }

    /// Whether a request may depend on the action.
    fn is_progress(&self, action: Action) -> bool {
        use Action::*;
        match action {
            Expire(0) => self.is_halted,
            Evict => self.is_halted && self.om.sessions[0].may_have_buffered(),
            Expire(_) | Halt | Failover | Report(_) | Release(_) | Repeat | ClearRecord(_) => false,
            _ => true,
        }
    }

    pub(super) fn successors(&self, config: &Config, mut found: impl FnMut(Action, World)) {
        let (mut progresses, mut next) = (false, self.clone());
        for action in self.actions(config) {
            next.act(action, config);
            if next != *self {
                progresses |= self.is_progress(action);
                next.observe();
                found(action, std::mem::replace(&mut next, self.clone()));
            }
        }
        let has_work = (usize::from(self.is_halted)..PROGRAMS).any(|client| {
            let unsent = self.mounts.get(client).map_or(0, Mount::unsent);
            self.next_op(client, config).is_some() || unsent != 0
        });
        if has_work && !progresses {
            next.fault = Some(Fault::Deadlock);
            found(Action::Wait, next);
        }
    }

    /// Performs an action, and describes it.
    pub(super) fn narrate(&mut self, action: Action, config: &Config) -> String {
        let before = self.clone();
        self.act(action, config);
        self.observe();
        let detail = match action {
            Action::Local(client) | Action::Send(client) => {
                before.next_op(client, config).map(|op| format!("{op:?}"))
            }
            Action::Serve(client) => Some(match &self.programs[client].reply {
                Some(reply) => format!("{reply:?}"),
                None if self.programs[client].request.is_none() => "answered".to_owned(),
                None => format!("{:?}", self.om.stage(client)),
            }),
            Action::Batch(mount) => before.mounts[mount]
                .next_write_back(false)
                .map(|batch| format!("{batch:?}")),
            Action::Notify(mount) => Some(format!("{:?}", before.om.sessions[mount].notices)),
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
                let is_lost = mount == 0 && self.is_evicted && op.is_write();
                self.verify(before, (!is_lost).then_some((op, ret)));
                self.complete(mount);
            }
            Action::Send(client) => {
                let op = self.ready_op(client, config)?;
                let objects = self.true_tree()?.objects(op) | self.om.tree.objects(op);
                if self.mounts.get(client).map_or(0, Mount::unsent) & objects == 0 {
                    self.send(client, Request::Call(op));
                    self.observe();
                    self.serve(client, config);
                }
            }
            Action::Ask(mount, object) => self.ask(mount, object, config)?,
            Action::AskLinks(mount) => {
                self.ready_op(mount, config).filter(|op| !op.is_read())?;
                let asked = &mut self.programs[mount].asked;
                if *asked & FILE == 0 && self.mounts[mount].may_ask(FILE) {
                    *asked |= FILE;
                    self.send(mount, Request::Links);
                    self.serve(mount, config);
                }
            }
            Action::Serve(client) => self.serve(client, config)?,
            Action::Receive(client) => {
                let reply = self.programs[client].reply.take()?;
                let request = self.programs[client].request.take()?;
                if let Some(mount) = self.mounts.get_mut(client) {
                    mount.receive(&request, &reply, rules);
                }
                if let Request::Call(_) = request {
                    self.complete(client);
                }
            }
            Action::Batch(mount) | Action::Commit(mount) => {
                let request =
                    self.mounts[mount].next_write_back(action == Action::Commit(mount))?;
                let before = self.true_tree()?;
                let reply = self.om.write_back(mount, request, rules)?;
                if reply.ret.is_some() {
                    self.mounts[mount].complete_write_back(request, &reply);
                    self.verify(before, None);
                }
            }
            Action::Notify(mount) => self.mounts[mount].handle(self.om.take_notices(mount)),
            Action::Answer(mount, object) => {
                let answer = self.mounts[mount].finish_return(object, rules)?;
                self.post(mount, Message::Return(answer), rules);
            }
            _ => self.disturb(action, config)?,
        }
        Some(())
    }

    fn disturb(&mut self, action: Action, config: &Config) -> Option<()> {
        let rules = config.rules;
        match action {
            Action::Release(mount)
                if self.budget.releases > 0 && self.programs[mount].request.is_none() =>
            {
                self.mounts[mount].release().then_some(())?;
                self.budget.releases -= 1;
                self.post(mount, Message::Release(self.om.sessions[mount].call), rules);
                self.om.sessions[mount].call += 1;
            }
            Action::Report(mount) => {
                let (number, writes) = self.mounts[mount].report(rules)?;
                spend(&mut self.budget.stalls)?;
                self.om.sessions[mount].take_report(number, writes);
            }
            Action::Repeat => {
                let (mount, message) = self.copy.take()?;
                self.deliver(mount, message, rules);
            }
            Action::ClearRecord(mount) if self.budget.failovers > 0 => {
                self.om.clear_record(mount, rules)
            }
            Action::Expire(mount) => {
                if mount != 0 || !self.is_halted {
                    spend(&mut self.budget.pauses)?;
                }
                self.mounts[mount].expire();
                self.om.expire(mount, rules);
            }
            Action::Halt => {
                spend(&mut self.budget.halts)?;
                self.is_halted = true;
            }
            Action::Evict if !self.is_evicted => {
                if !self.is_halted {
                    spend(&mut self.budget.evictions)?;
                }
                if rules.has(Rule::EvictAfterLease) {
                    self.mounts[0].expire();
                }
                self.om.evict(0);
                self.is_evicted = true;
            }
            Action::Restart
                if self.om.sessions[0].is_evicted && self.programs[0].request.is_none() =>
            {
                let before = self.true_tree()?;
                self.mounts[0].restart(rules);
                (self.om.sessions[0], self.is_evicted) = (Session::default(), false);
                self.verify(before, None);
            }
            Action::Failover => {
                spend(&mut self.budget.failovers)?;
                // The other model shows that the old leases end before any change.
                self.mounts.iter_mut().for_each(Mount::expire);
                self.om.fail_over(rules);
            }
            _ => {}
        }
        Some(())
    }

    /// Delivers a message, and keeps a copy if the budget allows that.
    fn post(&mut self, mount: usize, message: Message, rules: Rules) {
        self.deliver(mount, message, rules);
        if self.copy.is_none() && spend(&mut self.budget.copies).is_some() {
            self.copy = Some((mount, message));
        }
    }

    fn deliver(&mut self, mount: usize, message: Message, rules: Rules) {
        match message {
            Message::Return(answer) => self.om.take_return(mount, answer, rules),
            Message::Release(call) => self.om.sessions[mount].release(call, rules),
        }
    }

    fn ask(&mut self, mount: usize, object: Objects, config: &Config) -> Option<()> {
        let (op, tree) = (self.ready_op(mount, config)?, self.true_tree()?);
        let (changed, size) = (tree.objects(op), u64::from(self.mounts[mount].size()));
        let covering = changed | if changed & FILE == 0 { 0 } else { tree.links() };
        let (objects, bytes) = match (op, object) {
            (_, WHOLE) if op.is_write() => (FILE, ALL_BYTES),
            (Op::Write(at, _), FILE) => (FILE, at.into()..u64::from(at) + 1),
            (Op::Append(_), FILE) if config.rules.has(Rule::AppendToEnd) => (FILE, size..u64::MAX),
            (Op::Append(_), FILE) => (FILE, size..size + 1),
            _ if op.is_read() || op.is_write() || covering & DIRECTORIES & object == 0 => {
                return None;
            }
            _ => (object, NO_BYTES),
        };
        let asked = &mut self.programs[mount].asked;
        if *asked & objects == 0 && self.mounts[mount].may_ask(objects) {
            *asked |= objects;
            self.send(mount, Request::Delegate(Extent { objects, bytes }));
            self.serve(mount, config);
        }
        Some(())
    }

    fn serve(&mut self, client: usize, config: &Config) -> Option<()> {
        let program = &self.programs[client];
        let request = program
            .request
            .clone()
            .filter(|_| program.reply.is_none())?;
        let before = self.true_tree()?;
        let reply = self.om.advance(client, &request, config.rules)?;
        let results = std::mem::take(&mut self.programs[client].results);
        if let (Request::Call(op), Some(ret)) = (request, reply.ret)
            && !results.contains(&ret)
        {
            self.verify(before, Some((op, ret)));
        }
        // The delay of a reply matters only if it grants something.
        let grants = reply.leased | reply.granted.objects != 0;
        self.programs[client].reply = Some(reply);
        if !grants {
            self.act(Action::Receive(client), config);
        }
        Some(())
    }

    fn send(&mut self, client: usize, request: Request) {
        if let Some(mount) = self.mounts.get_mut(client) {
            mount.begin_request(&request);
        }
        self.programs[client].request = Some(request);
    }

    fn complete(&mut self, client: usize) {
        self.programs[client].done += 1;
        self.programs[client].asked = 0;
    }

    /// Adds to the results that the pending reads may return.
    fn observe(&mut self) {
        let Some(mut tree) = self.true_tree() else {
            return;
        };
        for program in &mut self.programs {
            if let (Some(Request::Call(op)), None) = (&program.request, &program.reply)
                && op.is_read()
                && !program.results.contains(&tree.apply(*op))
            {
                program.results.push(tree.apply(*op));
            }
        }
    }

    /// Returns `None` if the OM would refuse an unsent change.
    fn true_tree(&self) -> Option<Tree> {
        let mut tree = self.om.tree;
        let alive = &self.mounts[usize::from(self.is_evicted)..];
        alive
            .iter()
            .all(|mount| mount.replay(&mut tree))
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
