//! The *base* of a page is its content in the kernel, without the stores that are not written back yet (docs/design/caching.md).
//!
//! Suppose that a page is `..`, a mapping on this mount makes it `A.`, and another mount writes `.B`. The kernel writes
//! `A.` back. Only the base shows that the second byte is no store, and that the file must have `AB`.

mod recent;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, Hasher};
use std::ops::Range;
use std::sync::LazyLock;

use parking_lot::Mutex;
use prost::Message;

use self::recent::Recent;
use crate::ledger::{Kind, Ledger, Record};

/// The bytes of a base. The pages of each kernel are multiples of it.
pub(crate) const PAGE: usize = 4096;
static ZEROS: Page = [0; PAGE];
/// Number of pages in a [`Group`].
const GROUP: usize = 16;
/// The memory of a mount for digests, which cover about 10 GiB, and for copies. In bytes.
const DIGEST_MEMORY: usize = 64 << 20;
const COPY_MEMORY: usize = 32 << 20;
/// Matches no digest and no foreign index.
const UNKNOWN: u64 = u64::MAX;

static ZEROS_DIGEST: LazyLock<u64> = LazyLock::new(|| digest(&ZEROS));

type Page = [u8; PAGE];

/// Consecutive pages of a file.
struct Group {
    digests: [u64; GROUP],
    /// The file's foreign index when the kernel got each page.
    indexes: [u64; GROUP],
    record: Option<Record>,
}

#[derive(Clone, PartialEq, Message)]
struct GroupRecord {
    #[prost(uint64, tag = "1")]
    ino: u64,
    #[prost(uint64, tag = "2")]
    number: u64,
    /// A release with another hash function matches none of them, and so refuses the write-back.
    #[prost(fixed64, repeated, tag = "3")]
    digests: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    indexes: Vec<u64>,
}

/// Describes new content of the kernel's pages.
#[derive(Clone, Copy)]
pub(crate) struct Update {
    pub(crate) ino: u64,
    /// The foreign index for the pages that are replaced whole. `None` leaves theirs.
    pub(crate) index: Option<u64>,
    /// Whether pages without a copy get one.
    pub(crate) copies: bool,
    /// Whether the next server gets the digests.
    pub(crate) is_recorded: bool,
}

/// The result of [`PageBases::merge`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Merged {
    pub(crate) bytes: Vec<u8>,
    /// Whether a page has kept the file's content, because its stores could undo a write.
    pub(crate) has_conflict: bool,
}

/// The bases of all files of a mount. A forgotten base can fail a write-back, but never lets it undo another client's write.
pub(crate) struct PageBases {
    state: Mutex<State>,
    ledger: Ledger,
}

struct State {
    groups: Recent<Group>,
    /// A page of zeros needs none.
    copies: Recent<Page>,
}

impl PageBases {
    /// Continues with the digests of the last server.
    pub(crate) fn new(ledger: Ledger) -> Self {
        let mut groups = Recent::new(DIGEST_MEMORY);
        for (id, it) in ledger.all::<GroupRecord>(Kind::PageBases) {
            let group = Group {
                digests: it.digests.try_into().unwrap_or([UNKNOWN; GROUP]),
                indexes: it.indexes.try_into().unwrap_or([UNKNOWN; GROUP]),
                record: Some(ledger.adopt(Kind::PageBases, id)),
            };
            groups.insert((it.ino, it.number), Box::new(group));
        }
        let copies = Recent::new(COPY_MEMORY);
        Self {
            state: Mutex::new(State { groups, copies }),
            ledger,
        }
    }

    /// Records that the kernel has `data` at `offset`.
    pub(crate) fn update(&self, update: Update, offset: u64, data: &[u8]) {
        for (offset, data) in split(offset, data, GROUP * PAGE) {
            self.update_group(update, offset, data);
        }
    }

    fn update_group(&self, update: Update, offset: u64, data: &[u8]) {
        let mut whole = [None; GROUP];
        for (found, (_, part)) in whole.iter_mut().zip(split(offset, data, PAGE)) {
            *found = (part.len() == PAGE).then(|| digest(part));
        }
        let (ino, number) = (update.ino, offset / (GROUP * PAGE) as u64);
        let mut state = self.state.lock();
        let mut group = state.groups.take((ino, number)).unwrap_or_else(|| {
            Box::new(Group {
                digests: [UNKNOWN; GROUP],
                indexes: [UNKNOWN; GROUP],
                record: None,
            })
        });
        for (whole, (offset, part)) in whole.into_iter().zip(split(offset, data, PAGE)) {
            let (page, start) = (offset / PAGE as u64, (offset % PAGE as u64) as usize);
            let slot = slot_of(page);
            let begins_copy = match whole {
                Some(digest) => update.copies && digest != *ZEROS_DIGEST,
                None => group.digests[slot] == *ZEROS_DIGEST,
            };
            let copy = state.copies.take((ino, page));
            group.digests[slot] = whole.unwrap_or(UNKNOWN);
            if let Some(mut copy) = copy.or_else(|| begins_copy.then(|| Box::new(ZEROS))) {
                copy[start..start + part.len()].copy_from_slice(part);
                group.digests[slot] = whole.unwrap_or_else(|| digest(&*copy));
                state.copies.insert((ino, page), copy);
            }
            if let Some(index) = whole.and(update.index) {
                group.indexes[slot] = index;
            }
        }
        if update.is_recorded || group.record.is_some() {
            group.record = self.ledger.add(Kind::PageBases, || GroupRecord {
                ino,
                number,
                digests: group.digests.to_vec(),
                indexes: group.indexes.to_vec(),
            });
        }
        state.groups.insert((ino, number), group);
    }

    /// Whether the kernel got all pages of `bytes` at the foreign `index`.
    pub(crate) fn are_at(&self, ino: u64, bytes: Range<u64>, index: u64) -> bool {
        let state = self.state.lock();
        (bytes.start / PAGE as u64..bytes.end.div_ceil(PAGE as u64))
            .all(|page| state.digest_and_index(ino, page).1 == index)
    }

    /// Applies the stores in `written` to `stored`, the file's content in these whole pages. Both begin with the page at `offset`.
    /// Drops the stores beyond the end of the file. With `own_writes`, the pages can lack only those writes of this mount.
    pub(crate) fn merge(
        &self,
        (ino, offset): (u64, u64),
        written: &[u8],
        stored: &[u8],
        own_writes: Option<&[Range<u64>]>,
    ) -> Merged {
        let (mut bytes, mut has_conflict) = (Vec::with_capacity(written.len()), false);
        let pages = written.chunks(PAGE).zip(stored.chunks(PAGE));
        for (page, (ours, theirs)) in (offset / PAGE as u64..).zip(pages) {
            let (base_digest, copy) = {
                let state = self.state.lock();
                let copy = state.copies.get((ino, page)).copied();
                (state.digest_and_index(ino, page).0, copy)
            };
            let base = copy.or_else(|| {
                let candidates = [&[][..], theirs, ours].into_iter();
                candidates.map(padded).find(|it| digest(it) == base_digest)
            });
            let length = ours.len().min(theirs.len());
            let (ours, theirs) = (&ours[..length], &theirs[..length]);
            match (base, own_writes) {
                (_, Some([])) => bytes.extend(ours),
                // On one host, the write is the later change: the kernel has written the page back because of it.
                (Some(base), _) if own_writes.is_some() || !collide(&base, ours, theirs) => {
                    bytes.extend((0..length).map(|at| match theirs[at] == base[at] {
                        true => ours[at],
                        false => theirs[at],
                    }));
                }
                (None, Some(writes)) => bytes.extend((0..length).map(|at| {
                    let position = page * PAGE as u64 + at as u64;
                    match writes.iter().any(|it| it.contains(&position)) {
                        true => theirs[at],
                        false => ours[at],
                    }
                })),
                _ => {
                    has_conflict |= ours != theirs;
                    bytes.extend(theirs);
                }
            }
        }
        Merged {
            bytes,
            has_conflict,
        }
    }

    pub(crate) fn forget_copies(&self, ino: u64) {
        self.state.lock().copies.remove_file(ino);
    }

    pub(crate) fn forget(&self, ino: u64) {
        self.forget_copies(ino);
        self.state.lock().groups.remove_file(ino);
    }
}

impl State {
    fn digest_and_index(&self, ino: u64, page: u64) -> (u64, u64) {
        let (group, slot) = (self.groups.get((ino, page / GROUP as u64)), slot_of(page));
        group.map_or((UNKNOWN, UNKNOWN), |it| {
            (it.digests[slot], it.indexes[slot])
        })
    }
}

fn slot_of(page: u64) -> usize {
    (page % GROUP as u64) as usize
}

/// Whether both sides have changed one byte, to different values.
fn collide(base: &Page, ours: &[u8], theirs: &[u8]) -> bool {
    let mut bytes = base.iter().zip(ours).zip(theirs);
    bytes.any(|((base, ours), theirs)| ours != base && theirs != base && ours != theirs)
}

/// Fills up a page with zeros, as the kernel does at the end of a file.
pub(crate) fn padded(start: &[u8]) -> Page {
    let mut page = ZEROS;
    page[..start.len()].copy_from_slice(start);
    page
}

/// Not a CRC, which is the same for all pages that end with their own. Only a writer of the file could use a collision.
fn digest(page: &[u8]) -> u64 {
    let mut hasher = foldhash::quality::FixedState::default().build_hasher();
    hasher.write(page);
    hasher.finish()
}

/// Splits the `data` at `offset` at the multiples of `unit`, and returns the parts with their offsets.
fn split(mut offset: u64, mut data: &[u8], unit: usize) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || {
        let room = unit - (offset % unit as u64) as usize;
        let (start, (part, rest)) = (offset, data.split_at(room.min(data.len())));
        (offset, data) = (start + part.len() as u64, rest);
        (!part.is_empty()).then_some((start, part))
    })
}
