//! The OM's leader: delegations, leases and the requests in progress.

use super::tree::{DATA, DIRECTORIES, FILE, Objects, Op, P, Q, Ret, Tree};
use crate::rules::{Rule, Rules};
use crate::spec::{MOUNTS, PROGRAMS};

/// Each program has one request in progress at most, and each mount one batch. Batches follow the programs.
pub(super) const SLOTS: usize = PROGRAMS + MOUNTS;

/// The notices that a mount has not received yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Notices {
    pub(super) invalidate: Objects,
    pub(super) recall: Objects,
    pub(super) reset: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Session {
    leased: Objects,
    delegated: Objects,
    offered: Objects,
    /// Recalled, and not yet returned.
    recalled: Objects,
    notices: Notices,
    /// Whether the OM knows that it has the file open.
    is_open: bool,
    /// The session gets no lease before it has acknowledged a reset.
    must_reset: bool,
    /// It may have leases and delegations of an earlier leader.
    in_grace: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Request {
    Call(Op),
    Batch(Op),
    Delegate(Objects),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    #[default]
    Sent,
    Recalling,
    Revoking(Objects),
    /// A batch within its sender's delegations is in the log.
    Proposed,
    Offered,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Task {
    stage: Stage,
    /// The directories in which it is active.
    footprint: Objects,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Reply {
    pub(super) ret: Ret,
    /// The state of `leased`.
    pub(super) tree: Tree,
    pub(super) leased: Objects,
    pub(super) granted: Objects,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Om {
    tree: Tree,
    /// By client. The last client has no session, and its entry stays empty.
    sessions: [Session; PROGRAMS],
    tasks: [Task; SLOTS],
}

fn client_of(slot: usize) -> usize {
    slot % PROGRAMS
}

fn other_mounts(slot: usize) -> impl Iterator<Item = usize> {
    (0..MOUNTS).filter(move |mount| *mount != client_of(slot))
}

impl Session {
    fn takes(&self, objects: Objects) -> bool {
        (self.delegated | self.offered) & objects != 0
    }

    fn recall(&mut self, directories: Objects) {
        self.notices.recall |= directories & !self.recalled;
        self.recalled |= directories;
    }

    fn revoke(&mut self, objects: Objects) {
        self.notices.invalidate |= objects & self.leased;
    }
}

impl Om {
    pub(super) fn new(tree: Tree) -> Self {
        Self {
            tree,
            ..Self::default()
        }
    }

    pub(super) fn tree(&self) -> Tree {
        self.tree
    }

    pub(super) fn stage(&self, slot: usize) -> Stage {
        self.tasks[slot].stage
    }

    /// Takes a request one step further, unless it waits. Returns the reply after the last step.
    pub(super) fn advance(&mut self, slot: usize, request: Request, rules: Rules) -> Option<Reply> {
        let in_grace =
            other_mounts(slot).any(|mount| self.sessions[mount].in_grace) && rules.has(Rule::Grace);
        let mut reply = match request {
            Request::Batch(op) => self.batch(slot, op, rules),
            _ if in_grace => None,
            Request::Call(op) => self.call(slot, op, rules),
            Request::Delegate(dir) => self.delegate(slot, dir, rules),
        }?;
        self.tasks[slot] = Task::default();
        let has_writer = other_mounts(slot).any(|mount| self.sessions[mount].takes(DATA));
        if reply.leased & FILE != 0 && !(has_writer && rules.has(Rule::NoReadsBesideWriter)) {
            reply.leased |= DATA;
        }
        Some(reply)
    }

    /// The directories whose delegations conflict with `op`. Any one name stands for a file.
    fn footprint(&self, op: Op, rules: Rules) -> Objects {
        let (objects, links) = (self.tree.objects(op), self.tree.links());
        let named = objects & DIRECTORIES;
        match op {
            Op::Write => DATA,
            Op::Walk if !rules.has(Rule::RecallPath) => named & Q,
            Op::Snapshot if !rules.has(Rule::RecallAll) => P,
            _ if objects & FILE == 0 || links & named != 0 => named,
            _ => named | if links == DIRECTORIES { Q } else { links },
        }
    }

    fn foreign_tasks(&self, slot: usize, directories: Objects) -> impl Iterator<Item = Task> {
        let foreign = (0..SLOTS).filter(move |other| client_of(*other) != client_of(slot));
        foreign
            .map(|other| self.tasks[other])
            .filter(move |task| task.footprint & directories != 0)
    }

    /// Makes the request active in `directories`, and recalls them. Returns whether no other session holds one.
    fn enter(&mut self, slot: usize, directories: Objects, rules: Rules) -> bool {
        self.tasks[slot].footprint |= directories;
        let footprint = self.tasks[slot].footprint;
        let is_pinned = self
            .foreign_tasks(slot, footprint)
            .any(|task| task.stage == Stage::Proposed);
        let mut is_free = !is_pinned;
        for mount in other_mounts(slot) {
            let session = &mut self.sessions[mount];
            if rules.has(Rule::CancelOffer) {
                session.offered &= !footprint;
            }
            session.recall(session.delegated & footprint);
            is_free &= session.delegated & footprint == 0;
        }
        is_free
    }

    fn call(&mut self, slot: usize, op: Op, rules: Rules) -> Option<Reply> {
        let Task { stage, footprint } = self.tasks[slot];
        let resolves = stage == Stage::Sent || rules.has(Rule::ResolveAgain);
        let objects = self.tree.objects(op);
        let row = if rules.has(Rule::RecallFile) {
            objects & FILE
        } else {
            0
        };
        let content = if op == Op::Open { DATA } else { 0 };
        let directories = if resolves {
            self.footprint(op, rules) | row | content
        } else {
            footprint
        };
        if stage == Stage::Revoking(objects) && directories & !footprint == 0 {
            let waits = self
                .sessions
                .iter()
                .any(|session| session.notices.invalidate & objects != 0);
            return (!waits).then(|| self.apply(slot, op, 0));
        }
        self.tasks[slot].stage = Stage::Recalling;
        if !self.enter(slot, directories, rules) {
            return None;
        }
        if op.is_read() {
            self.sessions[slot].is_open |= op == Op::Open;
            return Some(self.apply(slot, op, objects & !DATA));
        }
        self.sessions
            .iter_mut()
            .for_each(|session| session.revoke(objects));
        self.tasks[slot].stage = Stage::Revoking(objects);
        None
    }

    fn batch(&mut self, slot: usize, op: Op, rules: Rules) -> Option<Reply> {
        let holds_row = op == Op::Chmod && self.sessions[client_of(slot)].delegated & FILE != 0;
        let footprint = if holds_row {
            FILE
        } else {
            self.footprint(op, rules)
        };
        let session = &mut self.sessions[client_of(slot)];
        let is_delegated = footprint != 0 && footprint & !session.delegated == 0;
        match self.tasks[slot].stage {
            Stage::Proposed => Some(self.apply(slot, op, 0)),
            Stage::Sent if is_delegated || !rules.has(Rule::LateRecalls) => {
                if op == Op::Mkdir && rules.has(Rule::InheritMkdir) {
                    session.delegated |= Q;
                    session.leased |= Q;
                }
                let footprint = if rules.has(Rule::PinBatch) {
                    footprint
                } else {
                    0
                };
                self.tasks[slot] = Task {
                    stage: Stage::Proposed,
                    footprint,
                };
                None
            }
            _ => self.call(slot, op, rules),
        }
    }

    fn delegate(&mut self, slot: usize, dir: Objects, rules: Rules) -> Option<Reply> {
        let covered = self.tree.with_children(dir);
        let revoked = match dir {
            DATA if rules.has(Rule::RevokeReaders) => FILE,
            _ if rules.has(Rule::RevokeChildren) => covered,
            _ => dir,
        };
        if covered & FILE != 0 && rules.has(Rule::RecallFile) && !self.enter(slot, FILE, rules) {
            return None;
        }
        if self.tasks[slot].stage == Stage::Sent {
            let is_taken = |mount: usize| self.sessions[mount].takes(dir);
            let is_busy =
                self.foreign_tasks(slot, dir).next().is_some() && rules.has(Rule::IdleGrant);
            let own = self.sessions[slot];
            if is_busy
                || other_mounts(slot).any(is_taken)
                || own.must_reset
                || dir & (self.tree.directories() | DATA) & !own.recalled == 0
            {
                return Some(self.reply(slot, Ret::Refused, 0));
            }
            self.sessions[slot].offered = dir;
            self.tasks[slot].stage = Stage::Offered;
            for mount in other_mounts(slot).filter(|_| rules.has(Rule::RevokeBeforeGrant)) {
                self.sessions[mount].revoke(revoked);
            }
            return None;
        }
        if other_mounts(slot).any(|mount| self.sessions[mount].notices.invalidate & revoked != 0) {
            return None;
        }
        let granted = std::mem::take(&mut self.sessions[slot].offered);
        if granted == 0
            || dir == DATA && other_mounts(slot).any(|mount| self.sessions[mount].is_open)
        {
            return Some(self.reply(slot, Ret::Refused, 0));
        }
        self.sessions[slot].delegated |= granted;
        Some(Reply {
            granted,
            ..self.reply(slot, Ret::Done, covered & !DATA)
        })
    }

    fn apply(&mut self, slot: usize, op: Op, shown: Objects) -> Reply {
        let ret = self.tree.apply(op);
        if !matches!((op, ret), (Op::CreateFile(_), Ret::Done)) {
            return self.reply(slot, ret, shown);
        }
        self.tasks[slot] = Task::default();
        let reply = self.reply(slot, ret, FILE);
        self.sessions[client_of(slot)].delegated |= reply.leased;
        Reply {
            granted: reply.leased,
            ..reply
        }
    }

    /// Grants leases on the objects that the reply shows, unless one is about to change.
    fn reply(&mut self, slot: usize, ret: Ret, shown: Objects) -> Reply {
        let changes =
            |task: &Task| matches!(task.stage, Stage::Revoking(objects) if objects & shown != 0);
        let session = &mut self.sessions[client_of(slot)];
        let may_cache = slot < MOUNTS && !session.must_reset && !self.tasks.iter().any(changes);
        let leased = if may_cache { shown } else { 0 };
        session.leased |= leased;
        Reply {
            ret,
            tree: self.tree.only(leased),
            leased,
            granted: 0,
        }
    }

    /// Hands a mount its notices. It acknowledges the invalidations in the same step.
    pub(super) fn take_notices(&mut self, mount: usize) -> Notices {
        let session = &mut self.sessions[mount];
        session.leased &= !session.notices.invalidate;
        std::mem::take(&mut session.notices)
    }

    pub(super) fn report_open(&mut self, mount: usize) {
        self.sessions[mount].is_open = true;
    }

    pub(super) fn returned(&mut self, mount: usize, directories: Objects) {
        self.sessions[mount].delegated &= !directories;
        self.sessions[mount].recalled &= !directories;
    }

    pub(super) fn was_reset(&mut self, mount: usize) {
        self.sessions[mount] = Session {
            is_open: self.sessions[mount].is_open,
            ..Session::default()
        };
    }

    pub(super) fn expire(&mut self, mount: usize) {
        let notices = Notices {
            reset: true,
            ..Notices::default()
        };
        self.sessions[mount] = Session {
            notices,
            must_reset: true,
            ..Session::default()
        };
    }

    /// Loses the soft state. Clients repeat their requests.
    pub(super) fn fail_over(&mut self) {
        self.tasks = Default::default();
        for mount in 0..MOUNTS {
            self.expire(mount);
            self.sessions[mount].in_grace = true;
        }
    }
}
