//! The specification: two directories with one name each, and one file that has attributes and content.

/// A set of [`P`], [`Q`] and [`FILE`].
pub(super) type Objects = u8;

/// A directory, or its one name.
pub(super) const P: Objects = 1;
pub(super) const Q: Objects = 2;
pub(super) const DIRECTORIES: Objects = P | Q;
/// The file, with its content.
pub(super) const FILE: Objects = 4;
pub(super) const ALL: Objects = DIRECTORIES | FILE;

/// The bytes of the file. Each is 0 until it is written.
pub(super) type Data = [u8; 5];

pub(super) fn size_of(data: Data) -> u8 {
    let last = data.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last as u8 + 1)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Op {
    /// Creates another file, with `O_EXCL`.
    Create(Objects),
    /// A mount's lookup, whose reply need not have the size.
    Lookup(Objects),
    /// A lookup with the size, as by S3.
    Head(Objects),
    Unlink(Objects),
    /// Moves the name in this directory to the other one.
    Rename(Objects),
    /// Gives the file a name in this directory.
    Link(Objects),
    /// `fchmod` and `fstat` of the file: the request names no directory.
    Chmod,
    Stat,
    /// Creates and removes Q, as a subdirectory of P.
    Mkdir,
    Rmdir,
    /// Looks up the name in Q by its path through P.
    Walk,
    Snapshot,
    /// Creates the file itself.
    CreateFile(Objects),
    /// Reads the byte at an offset.
    Read(u8),
    /// Writes a value at an offset.
    Write(u8, u8),
    Append(u8),
    Truncate,
}

impl Op {
    pub(super) fn is_read(self) -> bool {
        matches!(
            self,
            Op::Lookup(_) | Op::Head(_) | Op::Stat | Op::Walk | Op::Snapshot | Op::Read(_)
        )
    }

    pub(super) fn is_write(self) -> bool {
        matches!(self, Op::Write(..) | Op::Append(_))
    }
}

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Ret {
    Done,
    Refused,
    /// The part of the tree that a read shows.
    Found(Tree),
    /// `None` at the end of the file.
    Byte(Option<u8>),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Tree {
    /// The directories whose name exists.
    names: Objects,
    /// Those of `names` that belong to the file.
    links: Objects,
    lacks_q: bool,
    /// The row of the file.
    nlink: u8,
    mode: u8,
    data: Data,
}

impl Tree {
    /// The file has a name in each of `links`.
    pub(super) fn new(links: Objects, lacks_q: bool) -> Self {
        Self {
            names: links,
            links,
            lacks_q,
            nlink: links.count_ones() as u8,
            mode: 0,
            data: Data::default(),
        }
    }

    pub(super) fn links(self) -> Objects {
        self.links
    }

    pub(super) fn nlink(self) -> u8 {
        self.nlink
    }

    pub(super) fn size(self) -> u8 {
        size_of(self.data)
    }

    /// Lays buffered writes over the content.
    pub(super) fn write(&mut self, writes: Data) {
        for (byte, written) in self.data.iter_mut().zip(writes) {
            *byte = if written == 0 { *byte } else { written };
        }
    }

    pub(super) fn directories(self) -> Objects {
        if self.lacks_q { P } else { DIRECTORIES }
    }

    /// Adds the file to `directories` if one of them names it.
    pub(super) fn with_children(self, directories: Objects) -> Objects {
        directories
            | if self.links & directories == 0 {
                0
            } else {
                FILE
            }
    }

    /// The objects that `op` reads or changes.
    pub(super) fn objects(self, op: Op) -> Objects {
        match op {
            Op::Create(dir) => dir,
            Op::Lookup(dir) | Op::Head(dir) | Op::Unlink(dir) => self.with_children(dir),
            Op::Rename(_) => self.with_children(DIRECTORIES),
            Op::Link(dir) | Op::CreateFile(dir) => dir | FILE,
            Op::Chmod | Op::Stat | Op::Truncate => FILE,
            Op::Read(_) | Op::Write(..) | Op::Append(_) => FILE,
            Op::Mkdir => P,
            Op::Rmdir => self.directories(),
            Op::Walk => P | self.with_children(Q & self.directories()),
            Op::Snapshot => DIRECTORIES | FILE,
        }
    }

    /// Takes the state of `objects` from `other`.
    pub(super) fn copy(&mut self, other: Tree, objects: Objects) {
        self.names = self.names & !objects | other.names & objects;
        self.links = self.links & !objects | other.links & objects;
        if objects & P != 0 {
            self.lacks_q = other.lacks_q;
        }
        if objects & FILE != 0 {
            (self.nlink, self.mode, self.data) = (other.nlink, other.mode, other.data);
        }
    }

    pub(super) fn only(self, objects: Objects) -> Tree {
        let mut part = Tree::default();
        part.copy(self, objects);
        part
    }

    pub(super) fn apply(&mut self, op: Op) -> Ret {
        let free = self.directories() & !self.names;
        match op {
            Op::Read(at) => {
                return Ret::Byte((at < self.size()).then_some(self.data[usize::from(at)]));
            }
            Op::Write(at, value) => self.data[usize::from(at)] = value,
            Op::Append(value) => self.data[usize::from(self.size())] = value,
            Op::Truncate => self.data = Data::default(),
            Op::Lookup(_) | Op::Walk => {
                return Ret::Found(Tree {
                    data: Data::default(),
                    ..self.only(self.objects(op))
                });
            }
            _ if op.is_read() => return Ret::Found(self.only(self.objects(op))),
            Op::Create(dir) if free & dir != 0 => self.names |= dir,
            Op::Unlink(dir) if self.names & dir != 0 => self.unlink(dir),
            Op::Rename(_) if self.links == DIRECTORIES => {}
            Op::Rename(from) if self.names & from != 0 && !self.lacks_q => {
                let to = DIRECTORIES & !from;
                self.unlink(to);
                self.names = to;
                self.links = if self.links == 0 { 0 } else { to };
            }
            Op::Link(_) if self.nlink == 0 => return Ret::Refused,
            Op::Link(dir) | Op::CreateFile(dir) if free & dir != 0 => {
                self.names |= dir;
                self.links |= dir;
                self.nlink += 1;
            }
            Op::Chmod => self.mode += 1,
            Op::Mkdir if self.lacks_q => self.lacks_q = false,
            Op::Rmdir if free & Q != 0 => self.lacks_q = true,
            _ => return Ret::Refused,
        }
        Ret::Done
    }

    fn unlink(&mut self, dir: Objects) {
        self.nlink = self.nlink.saturating_sub(u8::from(self.links & dir != 0));
        self.names &= !dir;
        self.links &= !dir;
    }
}
