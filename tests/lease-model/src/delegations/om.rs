//! The OM's leader: the requests in progress, and how they recall, revoke and grant.

use ozone_model::grants::{ALL_BYTES, Caps, Intent, NO_BYTES};

use super::grants::{Extent, Grants, INHERITED, Notices, Record, Return, Session};
use super::tree::{ALL, DIRECTORIES, Data, FILE, Objects, Op, P, Q, Ret, Tree};
use crate::rules::{Rule, Rules};
use crate::spec::{MOUNTS, PROGRAMS};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Request {
    Call(Op),
    /// For a directory, or for bytes of the file.
    Delegate(Extent),
    /// For the row of the file, if it has several names.
    Links,
}

/// A request with buffered changes.
#[derive(Debug, Clone, Copy)]
pub(super) enum WriteBack {
    Batch(Op),
    Commit(Data),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    #[default]
    Sent,
    Recalling,
    Revoking(Objects),
    Offered,
}

/// The request in progress of one program.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Task {
    stage: Stage,
    footprint: Extent,
    /// Whether it reads without an entry in the log.
    is_read: bool,
    /// Whether the reports of unsent writes serve it.
    is_stat: bool,
    /// For a read: the mounts whose delegation of the file it ignores.
    newer: [bool; MOUNTS],
    /// For a read: whether it has waited for the file, and the mounts from which it has recalled that.
    has_waited: bool,
    recalled: [bool; MOUNTS],
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Reply {
    /// `None` if the session is evicted.
    pub(super) ret: Option<Ret>,
    /// The state of `leased` and `granted`.
    pub(super) tree: Tree,
    pub(super) leased: Objects,
    pub(super) granted: Extent,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Om {
    pub(super) tree: Tree,
    pub(super) sessions: [Session; MOUNTS],
    tasks: [Task; PROGRAMS],
    /// A read has recalled the file twice from one mount, so a busy writer can delay it for ever.
    pub(super) starves: bool,
}

fn other_mounts(client: usize) -> impl Iterator<Item = usize> {
    (0..MOUNTS).filter(move |mount| *mount != client)
}

impl Task {
    /// Returns the objects whose delegations conflict with the request.
    fn conflicts_with(&self, grants: &Grants) -> Objects {
        let intent = match self.is_read {
            true => Intent::Read,
            false => Intent::Change,
        };
        grants.conflicting(Caps::BUFFER, &self.footprint, intent)
    }

    /// Whether the request keeps another session from getting the delegation.
    fn prevents(&self, delegation: &Extent, rules: Rules) -> bool {
        let is_first = self.has_waited && rules.has(Rule::ReadFirst);
        let passes = if self.is_read && !is_first { FILE } else { 0 };
        self.conflicts_with(&Grants::delegation(delegation)) & !passes != 0
    }
}

impl Om {
    pub(super) fn new(tree: Tree) -> Self {
        Self {
            tree,
            ..Self::default()
        }
    }

    pub(super) fn stage(&self, client: usize) -> Stage {
        self.tasks[client].stage
    }

    fn refuses(&self, client: usize, rules: Rules) -> bool {
        client < MOUNTS && self.sessions[client].is_evicted && rules.has(Rule::RefuseEvicted)
    }

    /// Takes a request one step further, unless it waits. Returns the reply after the last step.
    pub(super) fn advance(
        &mut self,
        client: usize,
        request: &Request,
        rules: Rules,
    ) -> Option<Reply> {
        let reply = match request {
            _ if self.refuses(client, rules) => self.reply(client, None, 0, rules),
            Request::Call(op) => self.call(client, *op, rules)?,
            Request::Delegate(wanted) => self.delegate(client, wanted, rules)?,
            Request::Links => self.delegate_row(client, rules)?,
        };
        self.tasks[client] = Task::default();
        Some(reply)
    }

    /// The objects of `op`, and the directories that cover them. Any one name stands for a file.
    fn footprint(&self, op: Op, rules: Rules) -> Extent {
        let (objects, links) = (self.tree.objects(op), self.tree.links());
        let named = objects & DIRECTORIES;
        let directories = match op {
            Op::Walk if !rules.has(Rule::RecallPath) => named & Q,
            Op::Snapshot if !rules.has(Rule::RecallAll) => P,
            _ if objects & FILE == 0 || links & named != 0 => named,
            _ => named | if links == DIRECTORIES { Q } else { links },
        };
        let bytes = match op {
            Op::Read(at) if at >= self.tree.size() && rules.has(Rule::ReadToEnd) => {
                at.into()..u64::MAX
            }
            Op::Read(at) | Op::Write(at, _) => at.into()..u64::from(at) + 1,
            Op::Head(_) | Op::Stat | Op::Snapshot | Op::Append(_) | Op::Truncate => ALL_BYTES,
            _ => NO_BYTES,
        };
        let file = if rules.has(Rule::RecallFile) { FILE } else { 0 };
        Extent {
            objects: directories | objects & file,
            bytes,
        }
    }

    /// Makes the request active, and recalls the delegations that conflict with it. Returns whether none is left.
    fn enter(&mut self, client: usize, footprint: Extent, rules: Rules) -> bool {
        let task = &mut self.tasks[client];
        task.stage = Stage::Recalling;
        task.footprint = Extent {
            objects: task.footprint.objects | footprint.objects,
            ..footprint
        };
        let mut is_free = true;
        for mount in other_mounts(client) {
            let session = &mut self.sessions[mount];
            let passes = task.newer[mount] || task.is_stat && session.stall.is_some();
            let held = task.conflicts_with(&session.grants) & if passes { !FILE } else { ALL };
            if session.recall(held) & FILE != 0 && task.is_read {
                self.starves |= std::mem::replace(&mut task.recalled[mount], true);
            }
            task.has_waited |= task.is_read && held & FILE != 0;
            is_free &= held == 0 && !session.is_recalled(INHERITED);
        }
        for mount in other_mounts(client).filter(|_| rules.has(Rule::CancelOffer)) {
            if task.prevents(&self.sessions[mount].offer, rules) {
                self.sessions[mount].offer = Extent::default();
            }
        }
        is_free
    }

    fn call(&mut self, client: usize, op: Op, rules: Rules) -> Option<Reply> {
        let (objects, task) = (self.tree.objects(op), &self.tasks[client]);
        let footprint = match task.stage == Stage::Sent || rules.has(Rule::ResolveAgain) {
            true => self.footprint(op, rules),
            false => task.footprint.clone(),
        };
        if task.stage == Stage::Revoking(objects)
            && footprint.objects & !task.footprint.objects == 0
        {
            return (!self.is_revoking(objects)).then(|| self.apply(client, op, rules));
        }
        self.tasks[client].is_read = op.is_read() && op != Op::Snapshot;
        self.tasks[client].is_stat = op == Op::Stat;
        if !self.enter(client, footprint, rules) {
            return None;
        }
        if op.is_read() {
            let mut tree = self.tree;
            let stalls = other_mounts(client).filter_map(|mount| self.sessions[mount].stall);
            stalls
                .filter(|_| op == Op::Stat)
                .for_each(|writes| tree.write(writes));
            let ret = tree.apply(op);
            return Some(self.reply(client, Some(ret), objects, rules));
        }
        for session in &mut self.sessions {
            session.revoke(objects);
        }
        self.tasks[client].stage = Stage::Revoking(objects);
        None
    }

    fn is_revoking(&self, objects: Objects) -> bool {
        let waits = |session: &Session| session.notices.invalidate & objects != 0;
        self.sessions.iter().any(waits)
    }

    fn apply(&mut self, client: usize, op: Op, rules: Rules) -> Reply {
        self.outdate_reports(self.tree.objects(op), rules);
        let ret = self.change(rules, |tree| tree.apply(op));
        self.tasks[client] = Task::default();
        let file = Extent {
            objects: FILE,
            bytes: ALL_BYTES,
        };
        let is_new = matches!((op, ret), (Op::CreateFile(_), Ret::Done));
        if !(is_new && self.may_offer(client, &file, rules) && self.is_listed(client, rules)) {
            return self.reply(client, Some(ret), 0, rules);
        }
        let reply = self.grant(client, file, FILE, rules);
        self.sessions[client].grants.add(FILE, Caps::BUFFER_ATTRS);
        reply
    }

    /// Changes the tree. The reads in progress can then no longer show the file as it was before a delegation.
    fn change<T>(&mut self, rules: Rules, change: impl FnOnce(&mut Tree) -> T) -> T {
        let before = self.tree.only(FILE);
        let result = change(&mut self.tree);
        if self.tree.only(FILE) != before && rules.has(Rule::IgnoreUnchanged) {
            (0..MOUNTS).for_each(|mount| self.set_newer(mount, false));
        }
        result
    }

    /// Each command for the file gives its row a new version, even if it changes nothing else.
    fn outdate_reports(&mut self, changed: Objects, rules: Rules) {
        if changed & FILE != 0 && rules.has(Rule::ReportSameRow) {
            self.sessions.iter_mut().for_each(|it| it.stall = None);
        }
    }

    fn is_listed(&self, mount: usize, rules: Rules) -> bool {
        match self.sessions[mount].record {
            Record::Listed => true,
            Record::Absent => !rules.has(Rule::RecordFirst),
            Record::Clearing => false,
        }
    }

    fn may_offer(&self, mount: usize, wanted: &Extent, rules: Rules) -> bool {
        let is_busy =
            (0..PROGRAMS).any(|other| other != mount && self.tasks[other].prevents(wanted, rules));
        let session = &self.sessions[mount];
        !(is_busy && rules.has(Rule::IdleGrant)
            || session.is_recalled(wanted.objects)
            || session.is_recalled(INHERITED)
            || wanted.objects & (self.tree.directories() | FILE) == 0)
    }

    fn delegate(&mut self, mount: usize, wanted: &Extent, rules: Rules) -> Option<Reply> {
        let covered = self.tree.with_children(wanted.objects);
        let revoked = match rules.has(Rule::RevokeChildren) {
            true => covered,
            false => wanted.objects,
        };
        if self.tasks[mount].stage == Stage::Offered {
            if self.sessions[mount].offer == *wanted && self.is_revoking(revoked) {
                return None;
            }
            return Some(
                match std::mem::take(&mut self.sessions[mount].offer) == *wanted {
                    true => self.grant(mount, wanted.clone(), covered, rules),
                    false => self.reply(mount, Some(Ret::Refused), 0, rules),
                },
            );
        }
        let objects = match wanted.objects {
            FILE => self.footprint(Op::Chmod, rules).objects,
            _ => covered,
        };
        let bytes = wanted.bytes.clone();
        if !self.enter(mount, Extent { objects, bytes }, rules) {
            return None;
        }
        if !self.may_offer(mount, wanted, rules) || self.sessions[mount].record == Record::Clearing
        {
            return Some(self.reply(mount, Some(Ret::Refused), 0, rules));
        }
        if !self.is_listed(mount, rules) {
            self.sessions[mount].record = Record::Listed;
        }
        self.sessions[mount].offer = wanted.clone();
        self.tasks[mount].stage = Stage::Offered;
        for other in other_mounts(mount).filter(|_| rules.has(Rule::RevokeBeforeGrant)) {
            self.sessions[other].revoke(revoked);
        }
        None
    }

    /// Enters only the directory that it lists, and neither recalls the file nor revokes a lease.
    fn delegate_row(&mut self, mount: usize, rules: Rules) -> Option<Reply> {
        if !self.enter(mount, Extent::without_bytes(P), rules) {
            return None;
        }
        let foreign = match rules.has(Rule::UnsharedLinks) {
            true => Caps::BUFFER | Caps::CACHE,
            false => Caps::BUFFER,
        };
        let is_shared = other_mounts(mount).any(|other| {
            let session = &self.sessions[other];
            (session.grants.with(foreign) | session.offer.objects) & FILE != 0
        });
        let row = Extent::without_bytes(FILE);
        if is_shared
            || self.tree.links() != DIRECTORIES
            || !self.may_offer(mount, &row, rules)
            || !self.is_listed(mount, rules)
        {
            return Some(self.reply(mount, Some(Ret::Refused), 0, rules));
        }
        let reply = self.grant(mount, row, FILE, rules);
        self.sessions[mount].grants.add(FILE, Caps::BUFFER_ATTRS);
        Some(reply)
    }

    fn grant(&mut self, mount: usize, granted: Extent, shown: Objects, rules: Rules) -> Reply {
        if granted.objects & !self.sessions[mount].grants.with(Caps::BUFFER) == FILE {
            self.set_newer(mount, true);
        }
        self.sessions[mount].delegate(&granted);
        Reply {
            tree: self.tree.only(shown),
            granted,
            ..self.reply(mount, Some(Ret::Done), shown, rules)
        }
    }

    /// Sets whether the reads in progress ignore the mount's delegation of the file.
    fn set_newer(&mut self, mount: usize, is_newer: bool) {
        for task in self.tasks.iter_mut().filter(|task| task.is_read) {
            task.newer[mount] = is_newer;
        }
    }

    /// Grants leases on the objects that the reply shows, unless one is about to change.
    fn reply(&mut self, client: usize, ret: Option<Ret>, shown: Objects, rules: Rules) -> Reply {
        let changes =
            |task: &Task| matches!(task.stage, Stage::Revoking(objects) if objects & shown != 0);
        let mut leased = 0;
        if client < MOUNTS && !self.tasks.iter().any(changes) {
            leased = shown;
            for other in other_mounts(client).filter(|_| rules.has(Rule::NoLeaseBesideBuffer)) {
                let (session, shown) = (&self.sessions[other], Extent::without_bytes(shown));
                for grants in [&session.grants, &Grants::delegation(&session.offer)] {
                    leased &= !grants.conflicting(Caps::BUFFER, &shown, |_| Intent::Cache);
                }
            }
            self.sessions[client].grants.add(leased, Caps::CACHE);
        }
        Reply {
            ret,
            tree: self.tree.only(leased),
            leased,
            granted: Extent::default(),
        }
    }

    /// Applies buffered changes, unless the request waits.
    pub(super) fn write_back(
        &mut self,
        mount: usize,
        request: WriteBack,
        rules: Rules,
    ) -> Option<Reply> {
        if self.refuses(mount, rules) {
            return Some(self.reply(mount, None, 0, rules));
        }
        let is_inherited = |other: usize| self.sessions[other].is_recalled(INHERITED);
        if !rules.has(Rule::WriteBackPasses) && other_mounts(mount).any(is_inherited) {
            return None;
        }
        let op = match request {
            WriteBack::Batch(op) => op,
            WriteBack::Commit(writes) => {
                self.outdate_reports(FILE, rules);
                self.change(rules, |tree| tree.write(writes));
                let is_covered = other_mounts(mount).any(|other| {
                    let session = &self.sessions[other];
                    let taken = session.grants.with(Caps::BUFFER) | session.offer.objects;
                    taken & self.tree.links() != 0 || session.is_recalled(INHERITED)
                });
                let shown = match is_covered && rules.has(Rule::NoLeaseOnCommit) {
                    true => 0,
                    false => FILE,
                };
                return Some(self.reply(mount, Some(Ret::Done), shown, rules));
            }
        };
        let (objects, bytes) = match op {
            Op::Mkdir if rules.has(Rule::InheritNew) => (Q, NO_BYTES),
            Op::CreateFile(_) if rules.has(Rule::InheritNew) => (FILE, ALL_BYTES),
            _ => (0, NO_BYTES),
        };
        self.sessions[mount].delegate(&Extent { objects, bytes });
        self.sessions[mount].grants.add(objects, Caps::CACHE);
        self.outdate_reports(self.tree.objects(op), rules);
        let ret = self.change(rules, |tree| tree.apply(op));
        if objects == FILE {
            self.set_newer(mount, !rules.has(Rule::InheritedAreOld));
        }
        Some(self.reply(mount, Some(ret), 0, rules))
    }

    /// Hands a mount its notices. It acknowledges the invalidations in the same step.
    pub(super) fn take_notices(&mut self, mount: usize) -> Notices {
        let session = &mut self.sessions[mount];
        session
            .grants
            .remove(session.notices.invalidate, Caps::CACHE);
        std::mem::take(&mut session.notices)
    }

    pub(super) fn take_return(&mut self, mount: usize, answer: Return, rules: Rules) {
        if self.sessions[mount].take_return(answer, rules) {
            self.set_newer(mount, !rules.has(Rule::InheritedAreOld));
        }
    }

    /// Proposes to remove the bucket from the session's row, or applies that.
    pub(super) fn clear_record(&mut self, mount: usize, rules: Rules) {
        let session = &mut self.sessions[mount];
        let is_idle = !session.may_have_buffered() && session.offer.objects == 0;
        session.record = match session.record {
            Record::Listed if is_idle || !rules.has(Rule::ClearWhenIdle) => Record::Clearing,
            Record::Listed => Record::Listed,
            Record::Absent | Record::Clearing => Record::Absent,
        };
    }

    pub(super) fn expire(&mut self, mount: usize, rules: Rules) {
        let session = &mut self.sessions[mount];
        session.notices.invalidate = 0;
        session.grants.remove(ALL, Caps::CACHE);
        if !rules.has(Rule::KeepDelegations) {
            session.grants.remove(ALL, Caps::BUFFER);
        }
    }

    pub(super) fn evict(&mut self, mount: usize) {
        self.sessions[mount].reset();
        self.sessions[mount].is_evicted = true;
    }

    /// Loses the soft state. Clients repeat their requests.
    pub(super) fn fail_over(&mut self, rules: Rules) {
        self.tasks = Default::default();
        for session in &mut self.sessions {
            session.reset();
            session.is_evicted &= rules.has(Rule::EvictInLog);
            if session.record != Record::Absent && !session.is_evicted {
                // A command that the old leader has not applied is lost.
                session.record = Record::Listed;
                if rules.has(Rule::InheritedRecall) {
                    session.recall(INHERITED);
                }
            }
        }
    }
}
