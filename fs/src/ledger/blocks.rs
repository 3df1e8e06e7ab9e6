//! The storage of the ledger: values in a memory file, each a chain of small blocks.
//!
//! The process may die at any instruction, and the file then has all stores before that one. A value exists from the store of
//! its tag, which follows all its other bytes. A new value precedes the removal of the old one, and has a higher sequence number.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering, compiler_fence};

use foldhash::fast::FixedState;
use memmap2::{MmapOptions, MmapRaw};

/// The file grows by this many bytes.
const SEGMENT: usize = 1 << 20;
const BLOCK: usize = 128;
const BLOCKS_PER_SEGMENT: usize = SEGMENT / BLOCK;

// Offsets in a block. Only the first block of a value has a tag other than 0, and the fields from `ID` on.
const TAG: usize = 0;
const NEXT: usize = 4;
const ID: usize = 8;
const SEQUENCE: usize = 16;
const LENGTH: usize = 24;
const FIRST_DATA: usize = 32;
const FURTHER_DATA: usize = 8;

/// The offset in block 0 of a number that the guard reads while a server runs.
const WATCHDOG: usize = FIRST_DATA + FORMAT.len();

/// Block 0 holds this, and has a tag once a value could not be stored. A change of the layout needs another text.
const FORMAT: [u8; 16] = *b"ozone ledger 2\n\0";
/// Release 0.6.0 reads both texts, and mostly writes this one for the same layout.
const EARLIER_FORMAT: [u8; 16] = *b"ozone ledger 1\n\0";

/// A tag other than 0, and an id.
pub(super) type Key = (u8, u64);

pub(super) struct Blocks {
    file: Arc<File>,
    segments: Vec<MmapRaw>,
    /// The first blocks of free chains. A value is freed without a walk of its chain, which has left the processor's caches.
    free: Vec<u32>,
    /// The first block of each value.
    index: HashMap<Key, u32, FixedState>,
    /// The number of values by tag.
    counts: [u32; 256],
    sequence: u64,
}

/// Returns the number of [`Blocks::set_watchdog`], or 0. A server may use the file meanwhile.
pub(super) fn read_watchdog(file: &File) -> io::Result<u64> {
    let mut number = [0; 8];
    file.read_exact_at(&mut number, WATCHDOG as u64)?;
    Ok(u64::from_ne_bytes(number))
}

/// Returns the start of each value with this tag. A server may use the file meanwhile, so this follows no chain, and may
/// return values that have just ended.
pub(super) fn read_starts(file: &File, tag: u8) -> io::Result<Vec<Vec<u8>>> {
    let (mut starts, mut segment) = (Vec::new(), vec![0; SEGMENT]);
    for number in 0..file.metadata()?.len() / SEGMENT as u64 {
        file.read_exact_at(&mut segment, number * SEGMENT as u64)?;
        let (blocks, _) = segment.as_chunks::<BLOCK>();
        for block in blocks.iter().filter(|block| block[TAG] == tag) {
            let length = block[LENGTH..]
                .first_chunk()
                .map_or(0, |it| u64::from_ne_bytes(*it));
            let data = &block[FIRST_DATA..];
            starts.push(data[..length.min(data.len() as u64) as usize].to_vec());
        }
    }
    Ok(starts)
}

impl Blocks {
    /// Formats an empty file, or reads the values of another. No other process may use the file meanwhile.
    pub(super) fn open(file: Arc<File>) -> io::Result<Self> {
        let segments = file.metadata()?.len() / SEGMENT as u64;
        let mut blocks = Self {
            file,
            segments: Vec::new(),
            free: Vec::new(),
            index: HashMap::default(),
            counts: [0; 256],
            sequence: 0,
        };
        if segments == 0 {
            blocks.grow()?;
            blocks.write(0, FIRST_DATA, &FORMAT);
            return Ok(blocks);
        }
        for _ in 0..segments {
            blocks.map_segment()?;
        }
        if ![FORMAT, EARLIER_FORMAT].contains(&blocks.read::<16>(0, FIRST_DATA)) {
            return Err(io::Error::other("the ledger has an unknown format"));
        }
        if blocks.tag(0) != 0 {
            return Err(io::Error::new(
                io::ErrorKind::OutOfMemory,
                "the ledger lacks records, because memory ran out",
            ));
        }
        blocks.scan();
        Ok(blocks)
    }

    pub(super) fn set_watchdog(&mut self, number: u64) {
        self.write(0, WATCHDOG, &number.to_ne_bytes());
    }

    fn scan(&mut self) {
        let end = self.end();
        for block in 1..end {
            let key = (self.tag(block), self.number(block, ID));
            if key.0 == 0 {
                continue;
            }
            let sequence = self.number(block, SEQUENCE);
            self.sequence = self.sequence.max(sequence);
            match self.index.get(&key).copied() {
                Some(other) if self.number(other, SEQUENCE) > sequence => self.set_tag(block, 0),
                Some(other) => {
                    self.set_tag(other, 0);
                    self.index.insert(key, block);
                }
                None => {
                    self.counts[usize::from(key.0)] += 1;
                    self.index.insert(key, block);
                }
            }
        }
        let mut is_used = vec![false; end as usize];
        for block in self.index.values().flat_map(|first| self.chain(*first)) {
            is_used[block as usize] = true;
        }
        for block in (1..end).rev().filter(|it| !is_used[*it as usize]) {
            self.write(block, NEXT, &0u32.to_ne_bytes());
            self.free.push(block);
        }
    }

    /// Returns a number above the sequence numbers of all values.
    pub(super) fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Adds or replaces a value. After an error, no process can open the file again.
    pub(super) fn put(&mut self, key: Key, value: &[u8]) -> io::Result<()> {
        let (start, rest) = value.split_at(value.len().min(BLOCK - FIRST_DATA));
        let (mut next, further) = (0u32, rest.chunks(BLOCK - FURTHER_DATA));
        for part in further.rev() {
            next = self.allocate(next)?;
            self.write(next, FURTHER_DATA, part);
        }
        let (first, sequence) = (self.allocate(next)?, self.next_sequence());
        self.write(first, ID, &key.1.to_ne_bytes());
        self.write(first, SEQUENCE, &sequence.to_ne_bytes());
        self.write(first, LENGTH, &(value.len() as u64).to_ne_bytes());
        self.write(first, FIRST_DATA, start);
        self.set_tag(first, key.0);
        match self.index.insert(key, first) {
            Some(old) => self.release(old),
            None => self.counts[usize::from(key.0)] += 1,
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, key: Key) {
        let Some(first) = self.index.remove(&key) else {
            return;
        };
        self.counts[usize::from(key.0)] -= 1;
        self.release(first);
        if self.index.capacity() > BLOCKS_PER_SEGMENT.max(8 * self.index.len()) {
            self.index.shrink_to(2 * self.index.len());
        }
    }

    pub(super) fn get(&self, key: Key) -> Option<Vec<u8>> {
        let first = *self.index.get(&key)?;
        let mut value = Vec::new();
        for block in self.chain(first) {
            let start = if block == first {
                FIRST_DATA
            } else {
                FURTHER_DATA
            };
            value.extend_from_slice(&self.read::<BLOCK>(block, 0)[start..]);
        }
        value.truncate(self.number(first, LENGTH) as usize);
        Some(value)
    }

    pub(super) fn contains(&self, key: Key) -> bool {
        self.index.contains_key(&key)
    }

    pub(super) fn count(&self, tag: u8) -> usize {
        self.counts[usize::from(tag)] as usize
    }

    /// Returns the keys whose tags are `wanted`, in order.
    pub(super) fn keys(&self, wanted: impl Fn(u8) -> bool) -> Vec<Key> {
        let mut keys = Vec::from_iter(self.index.keys().copied().filter(|key| wanted(key.0)));
        keys.sort_unstable();
        keys
    }

    /// Returns a block that leads to the block `next`, or to none for 0.
    fn allocate(&mut self, next: u32) -> io::Result<u32> {
        loop {
            if let Some(block) = self.free.pop() {
                self.free
                    .extend(Some(self.next(block)).filter(|it| *it != 0));
                self.write(block, NEXT, &next.to_ne_bytes());
                return Ok(block);
            }
            if let Err(error) = self.grow() {
                self.set_tag(0, 1);
                return Err(error);
            }
        }
    }

    fn release(&mut self, first: u32) {
        self.set_tag(first, 0);
        self.free.push(first);
    }

    fn grow(&mut self) -> io::Result<()> {
        let start = self.end().max(1);
        self.file
            .set_len(((self.segments.len() + 1) * SEGMENT) as u64)?;
        self.map_segment()?;
        let end = self.end();
        self.free.extend((start..end).rev());
        Ok(())
    }

    fn map_segment(&mut self) -> io::Result<()> {
        let offset = (self.segments.len() * SEGMENT) as u64;
        let segment = MmapOptions::new()
            .offset(offset)
            .len(SEGMENT)
            .map_raw(&*self.file)?;
        self.segments.push(segment);
        Ok(())
    }

    fn end(&self) -> u32 {
        (self.segments.len() * BLOCKS_PER_SEGMENT) as u32
    }

    fn chain(&self, first: u32) -> impl Iterator<Item = u32> {
        std::iter::successors(Some(first), |block| {
            Some(self.next(*block)).filter(|it| *it != 0)
        })
    }

    fn next(&self, block: u32) -> u32 {
        u32::from_ne_bytes(self.read(block, NEXT))
    }

    fn number(&self, block: u32, at: usize) -> u64 {
        u64::from_ne_bytes(self.read(block, at))
    }

    fn tag(&self, block: u32) -> u8 {
        self.read::<1>(block, TAG)[0]
    }

    /// Returns the address of `length` bytes of a block.
    fn address(&self, block: u32, at: usize, length: usize) -> *mut u8 {
        assert!(at + length <= BLOCK, "a field exceeds its block");
        let segment = &self.segments[block as usize / BLOCKS_PER_SEGMENT];
        segment
            .as_mut_ptr()
            .wrapping_add(block as usize % BLOCKS_PER_SEGMENT * BLOCK + at)
    }
}

#[allow(unsafe_code)]
impl Blocks {
    fn read<const N: usize>(&self, block: u32, at: usize) -> [u8; N] {
        // SAFETY: the bytes lie in a mapping, and only `&mut self` changes them.
        unsafe { self.address(block, at, N).cast::<[u8; N]>().read() }
    }

    fn write(&mut self, block: u32, at: usize, bytes: &[u8]) {
        let target = self.address(block, at, bytes.len());
        // SAFETY: the target lies in a mapping, to which no reference exists.
        unsafe { target.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) }
    }

    /// No other store moves past this one.
    fn set_tag(&mut self, block: u32, tag: u8) {
        // SAFETY: as in `write`.
        let target = unsafe { AtomicU8::from_ptr(self.address(block, TAG, 1)) };
        compiler_fence(Ordering::SeqCst);
        target.store(tag, Ordering::Relaxed);
        compiler_fence(Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> (Arc<File>, Blocks) {
        let file = Arc::new(tempfile::tempfile().unwrap());
        (file.clone(), Blocks::open(file).unwrap())
    }

    #[test]
    fn values_of_any_length_outlast_their_process_and_free_blocks_are_used_again() {
        let (file, mut blocks) = open();
        let value = |length: usize| Vec::from_iter((0..length).map(|at| (at % 251) as u8));
        let lengths = [0, 1, 96, 97, 216, 217, 3 * SEGMENT];
        for length in lengths {
            blocks.put((1, length as u64), &value(length)).unwrap();
        }
        blocks.put((2, 0), b"removed").unwrap();
        blocks.remove((2, 0));
        let mut blocks = Blocks::open(file).unwrap();
        for length in lengths {
            assert!(
                blocks.get((1, length as u64)) == Some(value(length)),
                "{length}"
            );
        }
        assert_eq!([1, 2].map(|tag| blocks.count(tag)), [lengths.len(), 0]);
        let segments = blocks.segments.len();
        for round in 0..100_000 {
            blocks.put((2, 0), &value(round % 500)).unwrap();
        }
        assert_eq!(blocks.segments.len(), segments);
    }

    #[test]
    fn a_death_during_a_replacement_leaves_the_old_or_the_new_value() {
        for (is_tagged, expected) in [(false, b"old"), (true, b"new")] {
            let (file, mut blocks) = open();
            blocks.put((1, 7), b"old").unwrap();
            let old = blocks.index[&(1, 7)];
            blocks.put((1, 7), b"new").unwrap();
            let new = blocks.index[&(1, 7)];
            blocks.set_tag(old, 1);
            blocks.set_tag(new, is_tagged.into());
            let mut blocks = Blocks::open(file.clone()).unwrap();
            assert_eq!(blocks.get((1, 7)).unwrap(), expected);
            blocks.remove((1, 7));
            assert_eq!(Blocks::open(file).unwrap().get((1, 7)), None);
        }
    }

    #[test]
    fn another_format_and_an_incomplete_ledger_are_refused() {
        let (file, mut blocks) = open();
        blocks.set_tag(0, 1);
        assert!(Blocks::open(file.clone()).is_err());
        blocks.set_tag(0, 0);
        blocks.write(0, FIRST_DATA, b"other");
        assert!(Blocks::open(file).is_err());
    }

    #[test]
    fn a_ledger_of_the_previous_release_opens() {
        let (file, mut blocks) = open();
        blocks.write(0, FIRST_DATA, b"ozone ledger 1\n\0");
        assert!(Blocks::open(file).is_ok());
    }
}
