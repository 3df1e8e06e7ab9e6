//! Fingerprints of the pages of a backing file, without the mmap writes that are not collected yet.
//!
//! Compaction gives unchanged data a new address. The fingerprints tell such pages from changed ones, so that the mount
//! does not copy them over mmap writes.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

/// Bytes that share a fingerprint.
pub(crate) const PAGE: u64 = 4096;
/// Later pages have no fingerprint, which bounds the memory of a file to 8 MiB.
const MAX_BYTES: u64 = 4 << 30;

/// One random factor for each byte of a page.
static FACTORS: LazyLock<Vec<u64>> = LazyLock::new(|| {
    let random = RandomState::new();
    (0..PAGE).map(|at| random.hash_one(at)).collect()
});

/// A multilinear hash of bytes within one page. That of a page is the sum over its parts, and zeros add nothing. Two
/// pages collide with a probability of at most 2^-57.
fn fingerprint(offset: u64, data: &[u8]) -> u64 {
    let terms = data.iter().zip(&FACTORS[(offset % PAGE) as usize..]);
    terms.fold(0, |sum: u64, (byte, factor)| {
        sum.wrapping_add(factor.wrapping_mul(u64::from(*byte)))
    })
}

/// Splits `data` at the page boundaries of the file. Yields each part with its offset.
fn parts(offset: u64, data: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let (head, rest) = data.split_at(data.len().min((PAGE - offset % PAGE) as usize));
    let starts = (offset + head.len() as u64..).step_by(PAGE as usize);
    let all = std::iter::once((offset, head)).chain(starts.zip(rest.chunks(PAGE as usize)));
    all.filter(|(_, part)| !part.is_empty())
}

/// Reads the part of `range` that the file has.
fn read(file: &File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let end = range.end.min(file.metadata()?.len());
    let mut data = vec![0; end.saturating_sub(range.start) as usize];
    file.read_exact_at(&mut data, range.start)?;
    Ok(data)
}

/// The fingerprints by page number.
#[derive(Debug)]
pub(super) struct Baseline(Vec<u64>);

impl Baseline {
    /// Reads a file that has no mmap writes.
    pub(super) fn of(file: &File) -> io::Result<Self> {
        const STEP: u64 = 1 << 20;
        let mut baseline = Self(Vec::new());
        for at in (0..file.metadata()?.len().min(MAX_BYTES)).step_by(STEP as usize) {
            baseline.set(at, &read(file, at..at + STEP)?);
        }
        Ok(baseline)
    }

    fn page(&mut self, offset: u64) -> Option<&mut u64> {
        let index = (offset / PAGE) as usize;
        if offset < MAX_BYTES && index >= self.0.len() {
            self.0.resize(index + 1, 0);
        }
        self.0.get_mut(index)
    }

    /// Records the content of whole pages. Only the last page of the file may be shorter.
    pub(super) fn set(&mut self, offset: u64, pages: &[u8]) {
        for (at, page) in parts(offset, pages) {
            if let Some(sum) = self.page(at) {
                *sum = fingerprint(at, page);
            }
        }
    }

    /// Records a write that `file` is about to receive.
    pub(super) fn write(&mut self, file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
        for (at, part) in parts(offset, data) {
            if part.len() as u64 == PAGE {
                self.set(at, part);
            } else if let Some(sum) = self.page(at) {
                let old = read(file, at..at + part.len() as u64)?;
                *sum = sum
                    .wrapping_sub(fingerprint(at, &old))
                    .wrapping_add(fingerprint(at, part));
            }
        }
        Ok(())
    }

    /// Makes the pages in `range` that have mmap writes count as changed, until those are collected.
    pub(super) fn invalidate(&mut self, file: &File, range: Range<u64>) -> io::Result<()> {
        let start = range.start / PAGE * PAGE;
        for (at, page) in parts(start, &read(file, start..range.end.next_multiple_of(PAGE))?) {
            if let Some(sum) = self.page(at).filter(|sum| **sum != fingerprint(at, page)) {
                *sum = sum.wrapping_add(1);
            }
        }
        Ok(())
    }

    /// Records that `file` is about to shrink.
    pub(super) fn truncate(&mut self, file: &File, size: u64) -> io::Result<()> {
        self.0.truncate(size.div_ceil(PAGE) as usize);
        self.write(
            file,
            size,
            &vec![0; (size.next_multiple_of(PAGE) - size) as usize],
        )
    }

    /// Returns the ranges in which whole `pages` differ from the baseline of a file of `size` bytes, or extend it.
    pub(super) fn changed(&self, size: u64, offset: u64, pages: &[u8]) -> Vec<Range<u64>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for (at, page) in parts(offset, pages) {
            let end = at + page.len() as u64;
            let old_end = size.clamp(at, end);
            let known = self.0.get((at / PAGE) as usize).copied().unwrap_or(0);
            let is_same =
                at < MAX_BYTES && known == fingerprint(at, &page[..(old_end - at) as usize]);
            let start = if is_same { old_end } else { at };
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ if start < end => ranges.push(start..end),
                _ => {}
            }
        }
        ranges
    }
}
