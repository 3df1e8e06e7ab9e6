//! A segment: one file of the log, with a header followed by frames.
//!
//! ```text
//! magic 7 bytes | version u8 | first index u64 | salt marker u32 | salt seed u32 | zero u32 | crc u32
//! ```
//! The header is fsynced before the file gets its segment name and is never rewritten, so a crash cannot tear it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ozone_common::checksum::crc32c;
use ozone_disk::DiskFile;
use parking_lot::{Mutex, RwLock};

use super::frame::{self, Salt, u32_at};
use super::meta::FORMAT_VERSION;
use crate::types::Entry;

/// Name of the segment that is zero-filled in advance.
pub(super) const NEXT_NAME: &str = "segment.next";
const FILE_MAGIC: &[u8; 7] = b"OZLOG\0\0";
/// Size of the segment header in bytes.
pub(super) const FILE_HEADER: u64 = 32;

pub(super) fn file_header(first: u64, salt: Salt) -> [u8; FILE_HEADER as usize] {
    let mut header = [0; FILE_HEADER as usize];
    header[..7].copy_from_slice(FILE_MAGIC);
    header[7] = FORMAT_VERSION;
    header[8..16].copy_from_slice(&first.to_le_bytes());
    header[16..20].copy_from_slice(&salt.marker.to_le_bytes());
    header[20..24].copy_from_slice(&salt.seed.to_le_bytes());
    let crc = crc32c(&header[..28]);
    header[28..].copy_from_slice(&crc.to_le_bytes());
    header
}

/// Returns the salt of the segment that starts at entry `first`, or `None` if its header is damaged.
///
/// The header's CRC is essential: with a wrong salt no frame is valid, and the whole segment looks like a torn write.
pub(super) fn read_salt(content: &[u8], first: u64) -> Option<Salt> {
    let salt = Salt {
        marker: u32_at(content, 16)?,
        seed: u32_at(content, 20)?,
    };
    content
        .starts_with(&file_header(first, salt))
        .then_some(salt)
}

/// The index range encoded in a segment's file name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentName {
    pub(super) first: u64,
    /// `None` for the active segment.
    pub(super) last: Option<u64>,
}

impl SegmentName {
    pub(super) fn parse(name: &str) -> Option<Self> {
        if let Some(first) = name.strip_prefix("log_inprogress_") {
            return Some(Self {
                first: first.parse().ok()?,
                last: None,
            });
        }
        let (first, last) = name.strip_prefix("log_")?.split_once('-')?;
        Some(Self {
            first: first.parse().ok()?,
            last: Some(last.parse().ok()?),
        })
    }

    pub(super) fn path(&self, dir: &Path) -> PathBuf {
        dir.join(match self.last {
            None => format!("log_inprogress_{}", self.first),
            Some(last) => format!("log_{}-{last}", self.first),
        })
    }
}

/// An open segment, shared by the writer and readers.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) first: u64,
    pub(super) salt: Salt,
    pub(super) file: Arc<dyn DiskFile>,
    name: Mutex<SegmentName>,
    /// The start offset of each entry, followed by the end offset of the last one.
    offsets: RwLock<Vec<u64>>,
}

impl Segment {
    pub(super) fn new(
        name: SegmentName,
        salt: Salt,
        file: Arc<dyn DiskFile>,
        offsets: Vec<u64>,
    ) -> Self {
        debug_assert_eq!(
            offsets.first(),
            Some(&FILE_HEADER),
            "the first entry must follow the header"
        );
        Self {
            first: name.first,
            salt,
            file,
            name: Mutex::new(name),
            offsets: RwLock::new(offsets),
        }
    }

    pub(super) fn name(&self) -> SegmentName {
        *self.name.lock()
    }

    pub(super) fn rename(&self, name: SegmentName) {
        *self.name.lock() = name;
    }

    /// Returns the index after the last entry.
    pub(super) fn next(&self) -> u64 {
        self.first + (self.offsets.read().len() as u64 - 1)
    }

    /// Returns the offset after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.offsets.read().last().copied().unwrap_or(FILE_HEADER)
    }

    /// Returns the index of the entry that contains `offset`, or the first index for an offset in the header.
    pub(super) fn index_at(&self, offset: u64) -> u64 {
        let started = self
            .offsets
            .read()
            .partition_point(|start| *start <= offset);
        self.first + started.saturating_sub(1) as u64
    }

    /// Records the end offsets of newly written entries.
    pub(super) fn extend(&self, ends: &[u64]) {
        let mut offsets = self.offsets.write();
        debug_assert!(
            offsets
                .last()
                .into_iter()
                .chain(ends)
                .is_sorted_by(|a, b| a < b),
            "entry offsets must increase"
        );
        offsets.extend_from_slice(ends);
    }

    /// Returns the offset table for the entries before `index`.
    pub(super) fn offsets_before(&self, index: u64) -> Vec<u64> {
        let keep = usize::try_from(index - self.first).unwrap_or(usize::MAX);
        self.offsets.read().iter().take(keep + 1).copied().collect()
    }

    /// Reads entries `[from, to)`, up to `limit` bytes but at least one entry.
    pub(super) fn read(&self, from: u64, to: u64, limit: u64) -> io::Result<Vec<Entry>> {
        debug_assert!(
            self.first <= from && from < to,
            "invalid range {from}..{to}"
        );
        let span = {
            let offsets = self.offsets.read();
            let at = |index: u64| usize::try_from(index - self.first).unwrap_or(usize::MAX);
            let start = offsets[at(from)];
            let mut count = at(to) - at(from);
            while count > 1 && offsets[at(from) + count] - start > limit {
                count = count.div_ceil(2);
            }
            offsets[at(from)..=at(from) + count].to_vec()
        };
        let (Some(start), Some(end)) = (span.first(), span.last()) else {
            return Ok(Vec::new());
        };
        let mut buf = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut buf, *start)?;
        let buf = Bytes::from(buf);
        let mut entries = Vec::with_capacity(span.len() - 1);
        for (index, offset) in (from..).zip(&span[..span.len() - 1]) {
            entries.push(self.entry_in(&buf, *start, *offset, index)?);
        }
        Ok(entries)
    }

    fn entry_in(&self, buf: &Bytes, start: u64, offset: u64, index: u64) -> io::Result<Entry> {
        let damaged = |what: &str| {
            let name = self.name().path(Path::new(""));
            let message = format!("{}: offset {offset}: entry {index}: {what}", name.display());
            io::Error::new(io::ErrorKind::InvalidData, message)
        };
        let at = usize::try_from(offset - start).map_err(io::Error::other)?;
        let frame = frame::parse(buf, at, self.salt, offset)
            .filter(|frame| frame.index == index)
            .ok_or_else(|| damaged("damaged"))?;
        frame::decode(buf, at, &frame).map_err(|e| damaged(&e.to_string()))
    }
}
