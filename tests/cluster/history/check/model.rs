//! The sequential specification: the result of each operation when operations run one at a time.

/// Identifies one write of a round, and is the byte that the write stores. Empty files and directories have 0.
pub(crate) type Value = u8;
/// A byte value and its repeat count.
pub(crate) type Run = (Value, usize);

/// A register: a name that holds an immutable file, or one byte of a shared file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Key {
    A,
    B,
    C,
    Dir,
}

/// A lock on the bytes from `first` to `last`. A client holds one lock at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Lock {
    pub(crate) owner: usize,
    pub(crate) exclusive: bool,
    pub(crate) first: Key,
    pub(crate) last: Key,
}

impl Lock {
    fn conflicts_with(&self, other: &Self) -> bool {
        (self.exclusive || other.exclusive) && self.first <= other.last && other.first <= self.last
    }
}

/// How a read gets its descriptor. An open and a lock revalidate the kernel's pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Descriptor {
    /// The read includes the open.
    Fresh,
    /// The client has a lock on the bytes.
    Locked,
    /// An older descriptor that bypasses the page cache.
    Direct,
    /// An older descriptor that may use the page cache.
    Kept,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    Get(Key),
    /// One name of a directory listing.
    Listed(Key),
    Put(Key, Value),
    PutIfAbsent(Key, Value),
    /// The expected value, then the new one.
    PutIfMatch(Key, Value, Value),
    Unlink(Key),
    /// Succeeds for an absent name too, as S3 does.
    Delete(Key),
    Rename(Key, Key),
    RenameIfAbsent(Key, Key),
    /// A change or a read of the one key that has versions.
    Versioned(Versioned),
    /// Reads an open immutable file again. It may have lost its name.
    Reread(Value),
    /// Overwrites one byte.
    Write(Key, Value),
    Append(Run),
    /// To length 0.
    Truncate,
    Read(Descriptor),
    ReadByte(Key, Descriptor),
    /// Offset and length of a part of a read that was not atomic.
    ReadPart(usize, usize),
    /// `stat` or HEAD.
    Size,
    Lock(Lock),
    /// The owner.
    Unlock(usize),
    /// fsync of everything that the client has changed.
    Sync,
    /// A call outside the model. Only its failure matters.
    Other(&'static str),
}

/// An entry is a [`Run`]. A delete marker has no bytes, and the value 0 unless its client learns its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Versioned {
    Add(Run),
    /// Adds a marker, unless the key is missing.
    Unlink,
    /// Removes an entry permanently.
    Remove(Value),
    /// Reads the current version.
    Get,
    GetVersion(Value),
    /// All entries, the newest first. It shows each marker with the value 0.
    List,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Missing,
    Exists,
    /// A condition does not hold, or a lock is taken.
    Refused,
    Value(Value),
    Size(usize),
    Content(Vec<Run>),
    /// A cached read of a register has found the end of the file.
    EndOfFile,
    /// A read has returned `EINTR`. That excuses no loss.
    Interrupted,
    /// Any other error. The operation may take effect at any later time, or never.
    Failed(String),
}

impl Op {
    pub(crate) fn is_change(self) -> bool {
        !matches!(
            self,
            Self::Get(_)
                | Self::Versioned(Versioned::Get | Versioned::GetVersion(_) | Versioned::List)
                | Self::Listed(_)
                | Self::Reread(_)
                | Self::Read(_)
                | Self::ReadByte(..)
                | Self::ReadPart(..)
                | Self::Size
                | Self::Sync
                | Self::Other(_)
        )
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    keys: [Option<Value>; 4],
    file: Vec<Run>,
    locks: Vec<Lock>,
    /// The newest first.
    versions: Vec<Run>,
}

impl State {
    /// Every register holds `value`.
    pub(crate) fn filled(value: Value) -> Self {
        Self {
            keys: [Some(value); 4],
            ..Self::default()
        }
    }

    /// The state after `op`, if `op` can return `outcome` in this state.
    pub(crate) fn after(&self, op: Op, outcome: &Outcome) -> Option<Self> {
        let mut next = self.clone();
        let allowed = match (op, outcome) {
            // When two errors apply, either is right.
            (Op::RenameIfAbsent(_, to), Outcome::Exists) => self.get(to).is_some(),
            (Op::ReadByte(key, _), Outcome::EndOfFile) => self.get(key).is_none(),
            _ => next.apply(op) == *outcome,
        };
        allowed.then_some(next)
    }

    pub(crate) fn apply(&mut self, op: Op) -> Outcome {
        match op {
            Op::Get(key) | Op::ReadByte(key, _) => {
                return self.get(key).map_or(Outcome::Missing, Outcome::Value);
            }
            Op::Listed(key)
            | Op::Unlink(key)
            | Op::PutIfMatch(key, ..)
            | Op::Rename(key, _)
            | Op::RenameIfAbsent(key, _)
                if self.get(key).is_none() =>
            {
                return Outcome::Missing;
            }
            Op::PutIfAbsent(key, _) | Op::RenameIfAbsent(_, key) if self.get(key).is_some() => {
                return Outcome::Exists;
            }
            Op::PutIfMatch(key, old, _) if self.get(key) != Some(old) => return Outcome::Refused,
            Op::Lock(lock) if self.locks.iter().any(|held| held.conflicts_with(&lock)) => {
                return Outcome::Refused;
            }
            Op::Versioned(op) => return self.apply_versioned(op),
            Op::Listed(_) => return Outcome::Exists,
            Op::Reread(value) => return Outcome::Value(value),
            Op::Read(_) => return Outcome::Content(self.file.clone()),
            Op::ReadPart(offset, length) => return Outcome::Content(self.part(offset, length)),
            Op::Size => return Outcome::Size(length(&self.file)),
            Op::Put(key, value)
            | Op::Write(key, value)
            | Op::PutIfAbsent(key, value)
            | Op::PutIfMatch(key, _, value) => {
                self.keys[key as usize] = Some(value);
            }
            Op::Unlink(key) | Op::Delete(key) => self.keys[key as usize] = None,
            Op::Rename(from, to) | Op::RenameIfAbsent(from, to) => {
                self.keys[to as usize] = self.keys[from as usize].take();
            }
            Op::Append(run) => self.file.push(run),
            Op::Truncate => self.file.clear(),
            Op::Lock(lock) => {
                self.locks.push(lock);
                self.locks.sort();
            }
            Op::Unlock(owner) => self.locks.retain(|held| held.owner != owner),
            Op::Sync | Op::Other(_) => {}
        }
        Outcome::Done
    }

    fn apply_versioned(&mut self, op: Versioned) -> Outcome {
        let read = |entry: Option<&Run>| match entry {
            Some(&(value, count @ 1..)) => Outcome::Content(vec![(value, count)]),
            _ => Outcome::Missing,
        };
        match op {
            Versioned::Get => return read(self.versions.first()),
            Versioned::GetVersion(value) => {
                return read(self.versions.iter().find(|it| it.0 == value));
            }
            Versioned::List => {
                let shown = |&(value, count): &Run| (if count == 0 { 0 } else { value }, count);
                return Outcome::Content(self.versions.iter().map(shown).collect());
            }
            Versioned::Unlink if read(self.versions.first()) == Outcome::Missing => {
                return Outcome::Missing;
            }
            Versioned::Unlink => self.versions.insert(0, (0, 0)),
            Versioned::Add(entry) => self.versions.insert(0, entry),
            Versioned::Remove(value) => self.versions.retain(|it| it.0 != value),
        }
        Outcome::Done
    }

    fn get(&self, key: Key) -> Option<Value> {
        self.keys[key as usize]
    }

    fn part(&self, offset: usize, length: usize) -> Vec<Run> {
        let mut at = 0;
        let clip = |&(value, count): &Run| {
            let (from, to) = (at.max(offset), (at + count).min(offset + length));
            at += count;
            (from < to).then(|| (value, to - from))
        };
        self.file.iter().filter_map(clip).collect()
    }
}

/// In bytes.
fn length(runs: &[Run]) -> usize {
    runs.iter().map(|run| run.1).sum()
}
