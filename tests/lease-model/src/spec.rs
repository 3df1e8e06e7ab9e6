//! The specification: a directory of two names, changed by one operation at a time. [`History`] keeps every order of
//! operations that explains a run. When none is left, the run was not linearizable.

pub(crate) const PROGRAMS: usize = 3;
pub(crate) const MOUNTS: usize = 2;

/// A system call, or a request of the object interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Op {
    /// `open(name, O_CREAT | O_EXCL)`.
    Create(usize),
    Lookup(usize),
    Unlink(usize),
    /// `rename(names[0], names[1])`.
    Rename,
}

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Ret {
    Done,
    Exists,
    Missing,
    File(u8),
}

impl Op {
    /// Returns the names that the operation may change, as a bit mask.
    pub(crate) fn changes(self) -> u8 {
        match self {
            Op::Create(name) | Op::Unlink(name) => 1 << name,
            Op::Rename => 3,
            Op::Lookup(_) => 0,
        }
    }

    /// Returns the names that the operation's reply describes.
    pub(crate) fn reply_objects(self) -> u8 {
        match self {
            Op::Lookup(name) | Op::Create(name) => 1 << name,
            _ => 0,
        }
    }
}

/// The files. The `mark` of an operation identifies the file that it creates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Files {
    names: [u8; 2],
}

impl Files {
    pub(crate) fn apply(&mut self, op: Op, mark: u8) -> Ret {
        match op {
            Op::Create(name) if self.names[name] != 0 => return Ret::Exists,
            Op::Create(name) => self.names[name] = mark,
            Op::Lookup(name) if self.names[name] != 0 => return Ret::File(self.names[name]),
            Op::Unlink(name) if self.names[name] != 0 => self.names[name] = 0,
            Op::Rename if self.names[0] != 0 => self.names = [0, self.names[0]],
            Op::Lookup(_) | Op::Unlink(_) | Op::Rename => return Ret::Missing,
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
}

/// All linearizations of the run so far.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct History {
    orders: Vec<Order>,
}

impl History {
    pub(crate) fn new(files: Files) -> Self {
        let order = Order {
            files,
            calls: [Call::Idle; PROGRAMS],
        };
        Self {
            orders: vec![order],
        }
    }

    pub(crate) fn begin_call(&mut self, program: usize, op: Op, mark: u8) {
        self.orders
            .iter_mut()
            .for_each(|order| order.calls[program] = Call::Pending(op, mark));
    }

    /// Records that the operation of `program` returned `ret`. Returns false if no linearization remains.
    pub(crate) fn end_call(&mut self, program: usize, ret: Ret) -> bool {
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
            for next in order.successors() {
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
    /// The orders in which one more pending operation has taken effect.
    fn successors(self) -> impl Iterator<Item = Order> {
        (0..PROGRAMS).filter_map(move |program| {
            let Call::Pending(op, mark) = self.calls[program] else {
                return None;
            };
            let mut next = self;
            next.calls[program] = Call::Applied(next.files.apply(op, mark));
            Some(next)
        })
    }
}
