//! A mount: its cache, its delegations and its queue.

use super::om::{Notices, Request};
use super::tree::{ALL, DATA, DIRECTORIES, FILE, Objects, Op, Q, Ret, Tree};
use crate::rules::{Rule, Rules};

/// A queued change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Part {
    pub(super) op: Op,
    /// The objects that it changes, and the directories whose delegations it relies on.
    objects: Objects,
    /// Whether the lease has ended since.
    pub(super) late: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Mount {
    /// The state of the objects in `cached`.
    view: Tree,
    cached: Objects,
    held: Objects,
    /// Recalled, and not yet returned.
    returning: Objects,
    /// Whether a reset is not acknowledged yet.
    resetting: bool,
    /// Whether this mount has linked the file, and held its directories ever since.
    owns_links: bool,
    is_open: bool,
    queue: Vec<Part>,
    /// The objects that were not invalidated, and the directories that were not recalled, since the pending request.
    fresh: Objects,
    unrecalled: Objects,
}

impl Mount {
    pub(super) fn queue(&self) -> &[Part] {
        &self.queue
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn has_queued(&self, objects: Objects) -> bool {
        self.queue.iter().any(|part| part.objects & objects != 0)
    }

    /// Answers from the cache, or buffers a change that is certain to succeed.
    pub(super) fn execute(&mut self, op: Op, rules: Rules) -> Option<Ret> {
        let mut objects = self.view.objects(op);
        let is_cached = match op {
            Op::Read => false,
            Op::Write => true,
            Op::Open => self.cached & DATA != 0,
            _ => objects & !self.cached == 0,
        };
        if !is_cached {
            return None;
        }
        self.is_open |= op == Op::Open;
        if op.is_read() {
            return Some(self.view.apply(op));
        }
        if objects & FILE != 0 && !(op == Op::Chmod && self.held & FILE != 0) {
            let is_covered =
                self.view.nlink() == 1 || self.owns_links || !rules.has(Rule::OwnLinks);
            if !is_covered || self.view.links() == 0 {
                return None;
            }
            objects |= self.view.links();
        }
        let lacks_one = objects & DIRECTORIES & !self.held != 0;
        if objects & self.held == 0
            || lacks_one && rules.has(Rule::HoldAll)
            || self.view.apply(op) != Ret::Done
        {
            return None;
        }
        match op {
            Op::Mkdir => {
                objects |= Q;
                self.held |= Q;
                self.cached |= Q;
            }
            Op::Rmdir => self.held &= !Q,
            Op::Link(_) => self.owns_links = true,
            _ => {}
        }
        self.queue.push(Part {
            op,
            objects,
            late: false,
        });
        Some(Ret::Done)
    }

    pub(super) fn may_ask(&self, dir: Objects, rules: Rules) -> bool {
        let is_clean = !self.queue.iter().any(|part| part.late);
        (self.held | self.returning) & dir == 0 && (is_clean || !rules.has(Rule::AskWhenClean))
    }

    pub(super) fn begin_request(&mut self, request: Request) {
        self.is_open |= request == Request::Call(Op::Open);
        match request {
            Request::Call(Op::CreateFile(dir)) => {
                self.invalidate(dir);
                self.unrecalled = FILE;
            }
            Request::Call(op) if !op.is_read() => return self.invalidate(self.view.objects(op)),
            Request::Delegate(dir) => self.unrecalled = dir,
            _ => {}
        }
        self.fresh = self
            .queue
            .iter()
            .fold(ALL, |rest, part| rest & !part.objects);
    }

    /// Takes the reply to a request: leases on `leased`, and the delegation of `granted`.
    pub(super) fn receive(&mut self, tree: Tree, leased: Objects, granted: Objects, rules: Rules) {
        let fresh = leased & std::mem::take(&mut self.fresh);
        if granted & !std::mem::take(&mut self.unrecalled) != 0 && rules.has(Rule::DropOldGrant) {
            return;
        }
        self.held |= granted;
        self.view.copy(tree, fresh);
        self.cached |= fresh;
    }

    pub(super) fn handle(&mut self, notices: Notices) {
        self.invalidate(notices.invalidate);
        self.give_up(notices.recall);
        self.returning |= notices.recall;
        if notices.reset {
            self.drop_all();
            self.resetting = true;
        }
    }

    /// Returns the recalled directories, if their changes are applied.
    pub(super) fn finish_return(&mut self, rules: Rules) -> Option<Objects> {
        let waits = self.has_queued(self.returning) && rules.has(Rule::FlushBeforeReturn);
        (!waits).then(|| std::mem::take(&mut self.returning))
    }

    /// Returns whether a reset has ended. Late changes may outlast it, as they do when the session is replaced.
    pub(super) fn finish_reset(&mut self) -> bool {
        self.queue.iter().all(|part| part.late) && std::mem::take(&mut self.resetting)
    }

    pub(super) fn expire(&mut self) {
        self.drop_all();
        self.forget_notices();
        self.queue.iter_mut().for_each(|part| part.late = true);
    }

    /// The OM ignores the acknowledgements of the notices so far.
    pub(super) fn forget_notices(&mut self) {
        (self.returning, self.resetting) = (0, false);
    }

    pub(super) fn complete_part(&mut self) -> Part {
        self.queue.remove(0)
    }

    fn drop_all(&mut self) {
        self.invalidate(ALL);
        self.give_up(ALL);
    }

    fn give_up(&mut self, directories: Objects) {
        self.held &= !directories;
        self.unrecalled &= !directories;
        self.owns_links &= directories == 0;
    }

    fn invalidate(&mut self, objects: Objects) {
        let objects = objects | if objects & FILE == 0 { 0 } else { DATA };
        self.cached &= !objects;
        self.fresh &= !objects;
        self.view = self.view.only(self.cached);
    }
}
