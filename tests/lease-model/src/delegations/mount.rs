//! A mount: its cache, its delegations, its queue and its buffered writes.

use std::mem::take;

use ozone_model::RangeSet;
use ozone_model::grants::ALL_BYTES;

use super::grants::{INHERITED, Notices, RECALLABLE, Return, index_of};
use super::om::{Reply, Request, WriteBack};
use super::tree::{ALL, DIRECTORIES, Data, FILE, Objects, Op, Q, Ret, Tree, size_of};
use crate::rules::{Rule, Rules};

/// A queued change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Part {
    op: Op,
    /// The objects that it changes, and the directories whose delegations it relies on.
    objects: Objects,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Mount {
    /// The state of the objects in `cached`.
    view: Tree,
    cached: Objects,
    /// The delegations of directories, and of the attributes of the file.
    held: Objects,
    /// The delegated bytes.
    bytes: RangeSet,
    /// The size of the file, if `bytes` has all from there on.
    size: u8,
    /// The numbers of the recalls that are not answered yet.
    returning: [u8; 4],
    /// Whether this mount has linked the file, and held its directories ever since.
    owns_links: bool,
    /// Whether the delegation of the attributes covers all names of the file.
    holds_links: bool,
    queue: Vec<Part>,
    /// They follow the queued changes of the file.
    writes: Data,
    /// The objects that were not invalidated, and those that were not recalled, since the pending request.
    fresh: Objects,
    unrecalled: Objects,
    /// The end of the writes that the reply to the pending request may lack.
    unsent_end: u8,
}

impl Mount {
    pub(super) fn size(&self) -> u8 {
        self.size
    }

    fn has_writes(&self) -> bool {
        self.writes != Data::default()
    }

    fn queued(&self) -> Objects {
        self.queue.iter().fold(0, |all, part| all | part.objects)
    }

    pub(super) fn unsent(&self) -> Objects {
        self.queued() | if self.has_writes() { FILE } else { 0 }
    }

    /// Applies the unsent changes to `tree`. Returns false if one is refused.
    pub(super) fn replay(&self, tree: &mut Tree) -> bool {
        let succeeds = self
            .queue
            .iter()
            .all(|part| tree.apply(part.op) == Ret::Done);
        tree.write(self.writes);
        succeeds
    }

    /// Answers from the cache, or buffers a change that is certain to succeed.
    pub(super) fn execute(&mut self, op: Op, rules: Rules) -> Option<Ret> {
        match op {
            Op::Write(at, value) => self.write(at, value, u64::from(at) + 1),
            Op::Append(value) if rules.has(Rule::AppendToEnd) => {
                self.write(self.size, value, u64::MAX)
            }
            Op::Append(value) => self.write(self.size, value, u64::from(self.size) + 1),
            _ if op.is_read() => {
                (self.view.objects(op) & !self.cached == 0).then(|| self.view.apply(op))
            }
            _ => self.enqueue(op, rules),
        }
    }

    /// Buffers a write that needs the bytes up to `end`. It needs no lease.
    fn write(&mut self, at: u8, value: u8, end: u64) -> Option<Ret> {
        self.bytes.covers(&(at.into()..end)).then(|| {
            self.writes[usize::from(at)] = value;
            self.size = self.size.max(at + 1);
            if self.cached & FILE != 0 {
                self.view.write(self.writes);
            }
            Ret::Done
        })
    }

    fn enqueue(&mut self, op: Op, rules: Rules) -> Option<Ret> {
        let mut objects = self.view.objects(op);
        let is_new = matches!(op, Op::CreateFile(_));
        let needs_file = !is_new && (op != Op::Truncate || rules.has(Rule::LeaseToChange));
        if objects & !self.cached & if needs_file { ALL } else { DIRECTORIES } != 0 {
            return None;
        }
        let holds_row = self.held & FILE != 0 && (op == Op::Chmod || self.holds_links);
        if objects & FILE != 0 && !is_new && !holds_row {
            let is_covered =
                self.view.nlink() <= 1 || self.owns_links || !rules.has(Rule::OwnLinks);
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
            Op::CreateFile(_) => {
                self.bytes.insert(ALL_BYTES);
                self.cached |= FILE;
            }
            Op::Rmdir => self.held &= !Q,
            Op::Link(_) => self.owns_links |= !self.holds_links,
            Op::Truncate => (self.writes, self.size) = (Data::default(), 0),
            _ => {}
        }
        self.queue.push(Part { op, objects });
        Some(Ret::Done)
    }

    pub(super) fn may_ask(&self, object: Objects) -> bool {
        let waits = if object == FILE {
            self.queued()
        } else {
            self.held
        };
        waits & object == 0 && self.returning[index_of(object)] == 0
    }

    pub(super) fn begin_request(&mut self, request: &Request) {
        match *request {
            Request::Call(Op::CreateFile(dir)) => {
                self.invalidate(dir);
                self.unrecalled = FILE;
            }
            Request::Call(op) if !op.is_read() => {
                if op.is_write() || op == Op::Truncate {
                    self.give_up_bytes();
                }
                return self.invalidate(self.view.objects(op));
            }
            Request::Call(_) => {}
            Request::Links => self.unrecalled = FILE,
            Request::Delegate(ref wanted) => {
                (self.unrecalled, self.unsent_end) = (wanted.objects, size_of(self.writes));
            }
        }
        self.fresh = ALL & !self.unsent();
    }

    /// Takes the leases and the delegation in the reply to `request`.
    pub(super) fn receive(&mut self, request: &Request, reply: &Reply, rules: Rules) {
        let (fresh, unsent_end) = (
            reply.leased & take(&mut self.fresh),
            take(&mut self.unsent_end),
        );
        let granted = reply.granted.objects;
        if granted & !take(&mut self.unrecalled) != 0 && rules.has(Rule::DropOldGrant) {
            return;
        }
        self.held |= match request {
            Request::Call(_) | Request::Links => granted,
            Request::Delegate(_) => granted & DIRECTORIES,
        };
        if *request == Request::Links {
            self.holds_links |= granted == FILE;
        } else if granted == FILE {
            self.bytes.insert(reply.granted.bytes.clone());
            self.size = reply.tree.size().max(unsent_end);
        }
        self.cache(reply.tree, fresh);
    }

    fn cache(&mut self, tree: Tree, objects: Objects) {
        self.view.copy(tree, objects);
        self.cached |= objects;
    }

    /// Returns the first queued change, or the writes.
    pub(super) fn next_write_back(&self, commits: bool) -> Option<WriteBack> {
        match commits {
            true => (self.has_writes() && self.queued() & FILE == 0)
                .then_some(WriteBack::Commit(self.writes)),
            false => self.queue.first().map(|part| WriteBack::Batch(part.op)),
        }
    }

    pub(super) fn complete_write_back(&mut self, request: WriteBack, reply: &Reply) {
        match request {
            WriteBack::Batch(_) => self.queue = self.queue.split_off(1),
            WriteBack::Commit(_) => self.writes = Data::default(),
        }
        self.cache(reply.tree, reply.leased);
    }

    pub(super) fn handle(&mut self, notices: Notices) {
        self.invalidate(notices.invalidate);
        for (object, number) in RECALLABLE.into_iter().zip(notices.recalls) {
            if number != 0 {
                self.returning[index_of(object)] = number;
                self.give_up(if object == INHERITED { ALL } else { object });
            }
        }
    }

    /// Answers the recall of `object`, if the changes that rely on it are applied.
    pub(super) fn finish_return(&mut self, object: Objects, rules: Rules) -> Option<Return> {
        let waits = match object {
            INHERITED => !self.queue.is_empty(),
            _ => self.unsent() & object != 0,
        };
        if waits && rules.has(Rule::FlushBeforeReturn) {
            return None;
        }
        let number = take(&mut self.returning[index_of(object)]);
        (number != 0).then_some(Return {
            object,
            number,
            has_unsent: object == INHERITED && self.has_writes() && rules.has(Rule::NameUnsent),
        })
    }

    /// Returns the number of the file's recall, and the writes that delay its answer.
    pub(super) fn report(&self, rules: Rules) -> Option<(u8, Data)> {
        let number = self.returning[index_of(FILE)];
        let is_last = self.queued() & FILE == 0 || !rules.has(Rule::ReportLast);
        (number != 0 && self.has_writes() && is_last).then_some((number, self.writes))
    }

    /// Closes the file. Returns false if it has no delegated bytes, or unsent changes.
    pub(super) fn release(&mut self) -> bool {
        let is_ready = self.bytes != RangeSet::default() && self.unsent() & FILE == 0;
        if is_ready {
            self.give_up(FILE);
        }
        is_ready
    }

    /// The lease has ended.
    pub(super) fn expire(&mut self) {
        self.invalidate(ALL);
    }

    /// The mount has learnt of its eviction.
    pub(super) fn restart(&mut self, rules: Rules) {
        let old = take(self);
        if !rules.has(Rule::DropUnsent) {
            (self.queue, self.writes) = (old.queue, old.writes);
        }
    }

    fn give_up(&mut self, objects: Objects) {
        self.held &= !objects;
        self.unrecalled &= !objects;
        self.owns_links &= objects & DIRECTORIES == 0;
        if objects & FILE != 0 {
            self.holds_links = false;
            self.give_up_bytes();
        }
    }

    fn give_up_bytes(&mut self) {
        (self.bytes, self.size) = (RangeSet::default(), 0);
    }

    fn invalidate(&mut self, objects: Objects) {
        self.cached &= !objects;
        self.fresh &= !objects;
        self.view = self.view.only(self.cached);
    }
}
