//! The specification: a directory of two names, a file to append to, and a lock, changed by one operation at a
//! time. [`History`] keeps every order of operations that explains a run. When none is left, the run was not
//! linearizable.

pub(crate) const PROGRAMS: usize = 3;
pub(crate) const MOUNTS: usize = 2;
const MARKS: usize = 3;

/// A system call, or a request of the object interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Op {
    /// `open(name, O_CREAT | O_EXCL)`.
    Create(usize),
    Lookup(usize),
    Unlink(usize),
    /// `rename(names[0], names[1])`.
    Rename,
    /// `write` to a descriptor with `O_APPEND`.
    Append,
    Read,
    Fsync,
    /// `flock(LOCK_EX | LOCK_NB)`.
    Lock,
    Unlock,
    /// An append at an offset that the mount has computed, without [`crate::rules::Rule::BufferOwned`].
    WriteAt(usize),
}

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Ret {
    Done,
    Exists,
    Missing,
    File(u8),
    Data([u8; MARKS]),
    Busy,
    /// EIO: a change that this mount had acknowledged was lost.
    Lost,
}

/// Sets of objects are bit masks: 1 and 2 for the names, and this bit for the content.
pub(crate) const CONTENT: u8 = 4;

impl Op {
    /// Returns the objects that the operation may change.
    pub(crate) fn changes(self) -> u8 {
        match self {
            Op::Create(name) | Op::Unlink(name) => 1 << name,
            Op::Rename => 3,
            Op::Append | Op::WriteAt(_) => CONTENT,
            Op::Lookup(_) | Op::Read | Op::Fsync | Op::Lock | Op::Unlock => 0,
        }
    }

    /// Returns the objects that the operation's reply describes.
    pub(crate) fn reply_objects(self) -> u8 {
        match self {
            Op::Lookup(name) | Op::Create(name) => 1 << name,
            Op::Read => CONTENT,
            _ => 0,
        }
    }

    /// Whether the operation is not idempotent, and so needs the retry cache.
    pub(crate) fn is_command(self) -> bool {
        self.changes() != 0 || matches!(self, Op::Lock | Op::Unlock)
    }
}

/// The files. The `mark` of an operation identifies the file that it creates, or the data that it appends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Files {
    pub(crate) names: [u8; 2],
    pub(crate) data: [u8; MARKS],
    /// The program that holds the lock, plus one.
    pub(crate) lock: u8,
}

impl Files {
    pub(crate) fn length(&self) -> usize {
        self.data
            .iter()
            .rposition(|mark| *mark != 0)
            .map_or(0, |last| last + 1)
    }

    pub(crate) fn apply(&mut self, op: Op, program: usize, mark: u8) -> Ret {
        let owner = program as u8 + 1;
        match op {
            Op::Create(name) if self.names[name] != 0 => return Ret::Exists,
            Op::Create(name) => self.names[name] = mark,
            Op::Lookup(name) if self.names[name] != 0 => return Ret::File(self.names[name]),
            Op::Unlink(name) if self.names[name] != 0 => self.names[name] = 0,
            Op::Rename if self.names[0] != 0 => self.names = [0, self.names[0]],
            Op::Lookup(_) | Op::Unlink(_) | Op::Rename => return Ret::Missing,
            Op::Append => self.data[self.length()] = mark,
            Op::WriteAt(offset) => self.data[offset] = mark,
            Op::Read => return Ret::Data(self.data),
            Op::Lock if self.lock != 0 && self.lock != owner => return Ret::Busy,
            Op::Lock => self.lock = owner,
            Op::Unlock if self.lock == owner => self.lock = 0,
            Op::Unlock | Op::Fsync => {}
        }
        Ret::Done
    }
}

/// The progress of a program's call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Call {
    Idle,
    Pending(Op, u8),
    Applied(Ret),
}

/// One linearization of the run so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Order {
    files: Files,
    calls: [Call; PROGRAMS],
    /// Rollback points: the files before each of the last changes by mount `by` that were neither fsynced nor seen by
    /// another client.
    unsynced: [Option<Files>; 2],
    by: usize,
    /// Mounts that have lost changes and must report that at the next fsync.
    unreported_loss: u8,
    /// Mounts that have lost a lock: their writes must fail.
    broken: u8,
}

/// All linearizations of the run so far.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct History {
    orders: Vec<Order>,
    /// Mounts that were fenced. Only they may lose acknowledged changes, and must report that.
    fenced: u8,
}

impl History {
    pub(crate) fn new(files: Files) -> Self {
        let order = Order {
            files,
            calls: [Call::Idle; PROGRAMS],
            unsynced: [None; 2],
            by: 0,
            unreported_loss: 0,
            broken: 0,
        };
        Self {
            orders: vec![order],
            fenced: 0,
        }
    }

    pub(crate) fn fenced(&mut self, mount: usize) {
        self.fenced |= 1 << mount;
    }

    pub(crate) fn begin_call(&mut self, program: usize, op: Op, mark: u8) {
        self.orders
            .iter_mut()
            .for_each(|order| order.calls[program] = Call::Pending(op, mark));
    }

    /// Records that the operation of `program` returned `ret`. Returns false if no linearization remains.
    pub(crate) fn end_call(
        &mut self,
        program: usize,
        ret: Ret,
        hosts: &[Option<usize>; PROGRAMS],
    ) -> bool {
        let mut open = std::mem::take(&mut self.orders);
        let mut seen = open.clone();
        while let Some(order) = open.pop() {
            if let Call::Applied(took) = order.calls[program] {
                if took == ret {
                    let mut order = order;
                    order.calls[program] = Call::Idle;
                    self.orders.push(order);
                }
                continue;
            }
            for next in order.successors(hosts, self.fenced) {
                if !seen.contains(&next) {
                    seen.push(next);
                    open.push(next);
                }
            }
        }
        self.orders.sort_unstable();
        self.orders.dedup();
        !self.orders.is_empty()
    }
}

impl Order {
    /// The next steps: a pending operation takes effect, or a fenced mount loses changes.
    fn successors(&self, hosts: &[Option<usize>; PROGRAMS], fenced: u8) -> Vec<Order> {
        let mut successors = Vec::new();
        for (program, call) in self.calls.iter().enumerate() {
            if let Call::Pending(op, mark) = *call {
                self.take_effect((program, op, mark), hosts[program], fenced, &mut successors);
            }
        }
        for mount in (0..MOUNTS).filter(|mount| fenced & 1 << mount != 0) {
            self.lose_changes(mount, hosts, &mut successors);
        }
        successors
    }

    fn take_effect(
        &self,
        (program, op, mark): (usize, Op, u8),
        host: Option<usize>,
        fenced: u8,
        successors: &mut Vec<Order>,
    ) {
        let bit = host.map_or(0, |mount| 1 << mount);
        // A fenced mount may report a loss that did not happen.
        if matches!(op, Op::Append | Op::Fsync) && fenced & bit != 0 {
            let mut next = *self;
            next.calls[program] = Call::Applied(Ret::Lost);
            if op == Op::Fsync {
                (next.unreported_loss, next.broken) =
                    (self.unreported_loss & !bit, self.broken & !bit);
            }
            successors.push(next);
        }
        if (op == Op::Fsync && self.unreported_loss & bit != 0)
            || (op == Op::Append && self.broken & bit != 0)
        {
            return;
        }
        let mut next = *self;
        let ret = next.files.apply(op, program, mark);
        next.calls[program] = Call::Applied(ret);
        next.unsynced = match host {
            Some(mount) if op == Op::Fsync && self.by == mount => [None; 2],
            Some(mount) if self.by == mount || next.files != self.files => {
                let before = if self.by == mount {
                    self.unsynced
                } else {
                    [None; 2]
                };
                match before {
                    _ if next.files == self.files => before,
                    [None, _] => [Some(self.files), None],
                    [first, None] => [first, Some(self.files)],
                    [_, second] => [second, Some(self.files)],
                }
            }
            // A change that another client has seen cannot be lost.
            _ => [None; 2],
        };
        next.by = if next.unsynced == [None; 2] {
            0
        } else {
            host.unwrap_or(0)
        };
        successors.push(next);
    }

    /// The mount loses the lock, and any number of its last changes that no other client has seen.
    fn lose_changes(
        &self,
        mount: usize,
        hosts: &[Option<usize>; PROGRAMS],
        successors: &mut Vec<Order>,
    ) {
        let unsynced = if self.by == mount {
            self.unsynced
        } else {
            [None; 2]
        };
        for files in [Some(self.files), unsynced[0], unsynced[1]]
            .into_iter()
            .flatten()
        {
            let mut next = Order { files, ..*self };
            if files != self.files {
                next.unreported_loss |= 1 << mount;
                (next.unsynced, next.by) = ([None; 2], 0);
            }
            let holder = (files.lock as usize).checked_sub(1);
            if holder.is_some_and(|program| hosts[program] == Some(mount)) {
                next.files.lock = 0;
                next.broken |= 1 << mount;
            }
            if next != *self {
                successors.push(next);
            }
        }
    }
}
