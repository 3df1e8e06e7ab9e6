//! A copy of a backing file without the mmap writes that are not collected yet.
//!
//! Compaction gives unchanged data a new address, so extents do not tell which bytes have changed. The copy is the base of
//! a three-way merge of new content with mmap writes.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use nix::errno::Errno;
use nix::libc;
use nix::unistd::{Whence, lseek};

/// The unit of comparison, in bytes.
const PAGE: u64 = 4096;

/// Reads a range. Bytes beyond the end of the file are zeros.
fn read(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let stored = file
        .metadata()?
        .len()
        .saturating_sub(offset)
        .min(length as u64);
    let mut data = vec![0; length];
    file.read_exact_at(&mut data[..stored as usize], offset)?;
    Ok(data)
}

/// Creates an unnamed file, if possible on the disk of `file`, where a copy may be a reflink.
fn create_beside(file: &File) -> io::Result<File> {
    let mut options = File::options();
    options
        .read(true)
        .write(true)
        .mode(0o600)
        .custom_flags(libc::O_TMPFILE);
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
        .and_then(|path| options.open(path.parent().unwrap_or(Path::new(""))))
        .or_else(|_| options.open("/var/tmp"))
        .or_else(|_| options.open(std::env::temp_dir()))
}

/// The copy, in an unnamed file.
#[derive(Debug)]
pub(super) struct Baseline(File);

impl Baseline {
    /// Copies a file that has no mmap writes. Holes stay holes.
    pub(super) fn of(mut file: &File) -> io::Result<Self> {
        let (mut copy, mut end) = (create_beside(file)?, 0);
        loop {
            let start = match lseek(file, end, Whence::SeekData) {
                Err(Errno::ENXIO) => return Ok(Self(copy)),
                start => start?,
            };
            end = lseek(file, start, Whence::SeekHole)?;
            file.seek(SeekFrom::Start(start as u64))?;
            copy.seek(SeekFrom::Start(start as u64))?;
            io::copy(&mut file.take((end - start) as u64), &mut copy)?;
        }
    }

    /// Records content. Most of a collected file is unchanged, and is not written again.
    pub(super) fn set(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if read(&self.0, offset, data.len())? == data {
            return Ok(());
        }
        self.0.write_all_at(data, offset)
    }

    /// Lets the next merge replace the mmap writes in `range`.
    pub(super) fn invalidate(&self, file: &File, range: Range<u64>) -> io::Result<()> {
        self.set(
            range.start,
            &read(file, range.start, (range.end - range.start) as usize)?,
        )
    }

    /// Records that the backing file is about to shrink.
    pub(super) fn truncate(&self, size: u64) -> io::Result<()> {
        self.0.set_len(size)
    }

    /// Returns the ranges of the content `new` at `offset` that `file` must receive. `borders` are the sorted offsets at
    /// which its extents start or end. A run of mmap writes stays unless the content changes that run, in the same extent.
    pub(super) fn changed(
        &self,
        file: &File,
        offset: u64,
        new: &[u8],
        borders: &[u64],
    ) -> io::Result<Vec<Range<u64>>> {
        let (old, mapped) = (
            read(&self.0, offset, new.len())?,
            read(file, offset, new.len())?,
        );
        let end = offset + new.len() as u64;
        let old_end = file.metadata()?.len().clamp(offset, end);
        let mut ranges: Vec<Range<u64>> = Vec::new();
        let mut add = |range: Range<u64>| match ranges.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ if range.is_empty() => {}
            _ => ranges.push(range),
        };
        let index = |at: u64| (at - offset) as usize;
        let is_changed = |from, to| old[index(from)..index(to)] != new[index(from)..index(to)];
        let is_stored = |at| mapped[index(at)] != old[index(at)];
        let mut at = offset;
        while at < old_end {
            let border = borders.get(borders.partition_point(|border| *border <= at));
            let until = (at + 1)
                .next_multiple_of(PAGE)
                .min(old_end)
                .min(*border.unwrap_or(&end));
            if !is_changed(at, until) {
                at = until;
            }
            while at < until {
                let is_store = is_stored(at);
                let run_end = (at..until)
                    .find(|at| is_stored(*at) != is_store)
                    .unwrap_or(until);
                if !is_store || is_changed(at, run_end) {
                    add(at..run_end);
                }
                at = run_end;
            }
        }
        add(old_end..end);
        Ok(ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Merges at an offset beyond 4 GiB of a sparse file.
    fn merged(old: &str, mapped: &str, new: &str, borders: &[u64]) -> String {
        const AT: u64 = 5 << 30;
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(old.as_bytes(), AT).unwrap();
        let baseline = Baseline::of(&file).unwrap();
        file.write_all_at(mapped.as_bytes(), AT).unwrap();
        let borders: Vec<_> = borders.iter().map(|border| AT + border).collect();
        for range in baseline
            .changed(&file, AT, new.as_bytes(), &borders)
            .unwrap()
        {
            let part = &new[(range.start - AT) as usize..(range.end - AT) as usize];
            file.write_all_at(part.as_bytes(), range.start).unwrap();
        }
        String::from_utf8(read(&file, AT, new.len()).unwrap()).unwrap()
    }

    #[test]
    fn a_store_survives_changes_to_other_bytes_of_its_page() {
        assert_eq!(merged("......", "..SS..", ".w..w.ww", &[]), ".wSSw.ww");
        assert_eq!(merged("......", "SSSSSS", "..ww..", &[2, 4]), "SSwwSS");
    }

    #[test]
    fn a_write_over_a_store_is_not_torn_where_it_equals_the_old_content() {
        assert_eq!(merged("......", ".SSSS.", "..w.w.", &[]), "..w.w.");
    }
}
