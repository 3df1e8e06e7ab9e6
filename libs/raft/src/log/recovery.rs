//! Crash recovery of a log.
//!
//! Recovery repairs the effects of a crash: leftover temporary files, purged segments that were not yet removed, and a
//! torn write at the end of the last segment. It refuses any other damage and reports the file and offset, because
//! continuing would lose acknowledged entries.
//!
//! Recovered entries count as durable, so recovery fsyncs them: a killed process can leave data and directory entries
//! in the page cache only.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ozone_disk::{Disk, OpenMode, TMP_SUFFIX, create_dir_durably};

use super::frame::{self, ALIGN, Salt};
use super::meta::Meta;
use super::segment::{FILE_HEADER, NEXT_NAME, Segment, SegmentName, read_salt};
use super::writer::LogDir;
use crate::Command;
use crate::RaftError;
use crate::error::io_error;
use crate::types::{LogId, log_id};

#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) meta: Meta,
    /// Whether `raft-meta` existed.
    pub(super) existed: bool,
    pub(super) segments: Vec<Arc<Segment>>,
    /// The last entry, or the purge point if there is none.
    pub(super) last: Option<LogId>,
}

pub(super) fn recover(log_dir: &LogDir) -> Result<Recovered, RaftError> {
    create_dir_durably(&*log_dir.disk, &log_dir.dir).map_err(io_error("create", &log_dir.dir))?;
    // Checks the format version, so it must precede any repair.
    let found = Meta::load(&*log_dir.disk, &log_dir.dir)?;
    let existed = found.is_some();
    let meta = found.unwrap_or_default();
    let names = segment_names(log_dir, &meta)?;
    let mut segments: Vec<Arc<Segment>> = Vec::new();
    let mut last = meta.purged;
    for (at, name) in names.iter().enumerate() {
        let next = names.get(at + 1).map(|following| following.first);
        let expected = name.last.map(|last| last + 1).or(next);
        let Some((segment, last_entry)) = open(log_dir, *name, expected)? else {
            continue;
        };
        if last_entry.index() < meta.purged.map_or(0, |purged| purged.index()) {
            // Left over from a purge of the whole log.
            remove(log_dir, &name.path(&log_dir.dir))?;
            continue;
        }
        check_follows(log_dir, segments.last(), &segment, &meta)?;
        last = last.max(Some(last_entry));
        segments.push(Arc::new(segment));
    }
    make_durable(log_dir, &segments)?;
    Ok(Recovered {
        meta,
        existed,
        segments,
        last,
    })
}

/// Returns the last valid entry of the log in `dir`, or its purge point. Repairs nothing. Blocks.
pub(crate) fn peek_last(disk: &dyn Disk, dir: &Path) -> Result<Option<LogId>, RaftError> {
    let Some(meta) = Meta::load(disk, dir)? else {
        return Ok(None);
    };
    for name in peek_names(disk, dir)?.into_iter().rev() {
        let path = name.path(dir);
        let buf = Bytes::from(disk.read(&path).map_err(io_error("read", &path))?);
        let last =
            read_salt(&buf, name.first).and_then(|salt| Scan::of(&buf, name.first, salt).last);
        if last.is_some() {
            return Ok(last.max(meta.purged));
        }
    }
    Ok(meta.purged)
}

/// Returns the first result of `find` for the unpurged commands of the stopped group in `group_dir`. Repairs nothing,
/// and skips damaged entries. Blocks.
pub fn find_in_log<T>(
    disk: &dyn Disk,
    group_dir: &Path,
    find: impl Fn(Bytes) -> Option<T>,
) -> Result<Option<T>, RaftError> {
    scan_commands(disk, group_dir, |command, _| find(command.data))
}

/// Like [`find_in_log`]. `find` also learns whether an earlier entry is missing.
fn scan_commands<T>(
    disk: &dyn Disk,
    group_dir: &Path,
    mut find: impl FnMut(Command, bool) -> Option<T>,
) -> Result<Option<T>, RaftError> {
    let dir = &group_dir.join(super::DIR_NAME);
    let Some(meta) = Meta::load(disk, dir)? else {
        return Ok(None);
    };
    let purged = meta.purged.map(|id| id.index());
    let mut first_missing = purged.map_or(0, |index| index + 1);
    for name in peek_names(disk, dir)? {
        let path = name.path(dir);
        let buf = Bytes::from(disk.read(&path).map_err(io_error("read", &path))?);
        let Some(salt) = read_salt(&buf, name.first) else {
            continue;
        };
        let mut at = FILE_HEADER as usize;
        while let Some(frame) = frame::parse(&buf, at, salt, at as u64) {
            let command = frame
                .command(&buf, at)
                .filter(|_| Some(frame.index) > purged);
            let (index, term) = (frame.index, frame.term);
            first_missing += u64::from(index == first_missing);
            if let Some(data) = command
                && let Some(found) = find(Command { index, term, data }, index > first_missing)
            {
                return Ok(Some(found));
            }
            at += frame.size();
        }
    }
    Ok(None)
}

/// Returns the unpurged commands of the stopped group in `group_dir`, up to the first damaged entry. The last ones may
/// be uncommitted. Repairs nothing. Blocks.
pub fn commands_in_log(disk: &dyn Disk, group_dir: &Path) -> Result<Vec<Command>, RaftError> {
    let mut commands = Vec::new();
    scan_commands(disk, group_dir, |command, follows_gap| {
        commands.extend((!follows_gap).then_some(command));
        follows_gap.then_some(())
    })?;
    Ok(commands)
}

/// Returns all segments in `dir`, in order.
fn peek_names(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentName>, RaftError> {
    let files = disk.list(dir).map_err(io_error("list", dir))?;
    let mut names: Vec<_> = files
        .iter()
        .filter_map(|file| SegmentName::parse(&file.name))
        .collect();
    names.sort_by_key(|name| name.first);
    Ok(names)
}

/// Fsyncs the last segment and the directory. Each earlier segment was fsynced before its successor was created.
fn make_durable(log_dir: &LogDir, segments: &[Arc<Segment>]) -> Result<(), RaftError> {
    if let Some(last) = segments.last() {
        let path = last.name().path(&log_dir.dir);
        last.file.sync_data().map_err(io_error("fsync", &path))?;
    }
    log_dir.sync().map_err(io_error("fsync", &log_dir.dir))
}

/// Removes temporary files and purged segments, and returns the remaining segments in order.
fn segment_names(log_dir: &LogDir, meta: &Meta) -> Result<Vec<SegmentName>, RaftError> {
    let list = log_dir
        .disk
        .list(&log_dir.dir)
        .map_err(io_error("list", &log_dir.dir))?;
    let mut names = Vec::new();
    for entry in list {
        if entry.name == NEXT_NAME || entry.name.ends_with(TMP_SUFFIX) {
            remove(log_dir, &entry.path)?;
            continue;
        }
        let Some(name) = SegmentName::parse(&entry.name) else {
            continue;
        };
        let purged = meta.purged.map(|purged| purged.index());
        if name.last.is_some_and(|last| Some(last) <= purged) {
            remove(log_dir, &entry.path)?;
            continue;
        }
        names.push(name);
    }
    names.sort_by_key(|name| name.first);
    // A purge beyond the end of the log leaves the last segment unclosed, and the next segment starts after a gap.
    let next = meta.purged.map_or(0, |purged| purged.index() + 1);
    let needed = names.iter().rposition(|name| name.first <= next);
    for purged in names.drain(..needed.unwrap_or(0)) {
        remove(log_dir, &purged.path(&log_dir.dir))?;
    }
    Ok(names)
}

fn remove(log_dir: &LogDir, path: &Path) -> Result<(), RaftError> {
    log_dir
        .disk
        .remove_file(path)
        .map_err(io_error("remove", path))
}

fn check_follows(
    log_dir: &LogDir,
    before: Option<&Arc<Segment>>,
    segment: &Segment,
    meta: &Meta,
) -> Result<(), RaftError> {
    let expected = match before {
        Some(before) => before.next(),
        None => meta.purged.map_or(0, |purged| purged.index() + 1),
    };
    let gap = segment.first > expected;
    if gap || before.is_some() && segment.first != expected {
        let reason = format!("starts with entry {}, expected {expected}", segment.first);
        return Err(RaftError::Corrupt {
            file: segment.name().path(&log_dir.dir),
            offset: 0,
            reason,
        });
    }
    Ok(())
}

/// The valid entries at the start of a segment.
struct Scan {
    salt: Salt,
    offsets: Vec<u64>,
    last: Option<LogId>,
}

impl Scan {
    fn of(buf: &Bytes, first: u64, salt: Salt) -> Self {
        let mut scan = Self {
            salt,
            offsets: vec![FILE_HEADER],
            last: None,
        };
        let mut at = FILE_HEADER as usize;
        for index in first.. {
            let frame = frame::parse(buf, at, salt, at as u64);
            let Some(frame) = frame.filter(|frame| frame.index == index) else {
                break;
            };
            at += frame.size();
            scan.offsets.push(at as u64);
            scan.last = Some(log_id(frame.term, index));
        }
        scan
    }

    fn end(&self) -> u64 {
        self.offsets.last().copied().unwrap_or(FILE_HEADER)
    }
}

/// Opens a segment, or removes it and returns `None` if it is empty. `expected` is the index after its last entry, if
/// known.
fn open(
    log_dir: &LogDir,
    name: SegmentName,
    expected: Option<u64>,
) -> Result<Option<(Segment, LogId)>, RaftError> {
    let path = name.path(&log_dir.dir);
    let corrupt = |offset: u64, reason: String| RaftError::Corrupt {
        file: path.clone(),
        offset,
        reason,
    };
    let buf = Bytes::from(log_dir.disk.read(&path).map_err(io_error("read", &path))?);
    let Some(salt) = read_salt(&buf, name.first) else {
        return Err(corrupt(0, "the segment header is damaged".into()));
    };
    let scan = Scan::of(&buf, name.first, salt);
    let next = scan.last.map_or(name.first, |last| last.index() + 1);
    match expected {
        Some(expected) if next != expected => {
            let reason = format!(
                "entry {next} is damaged, entries up to {} follow",
                expected - 1
            );
            return Err(corrupt(scan.end(), reason));
        }
        Some(_) => {}
        None => discard_torn_write(log_dir, &path, &buf, &scan)?,
    }
    let Some(last) = scan.last else {
        remove(log_dir, &path)?;
        return Ok(None);
    };
    let file = log_dir
        .disk
        .open(&path, OpenMode::Write)
        .map_err(io_error("open", &path))?;
    let segment = Segment::new(name, salt, file, scan.offsets);
    if let (None, Some(expected)) = (name.last, expected) {
        // A crash lost the rename that closed this segment.
        let closed = SegmentName {
            last: Some(expected - 1),
            ..name
        };
        log_dir
            .rename(name, closed)
            .map_err(io_error("rename", &path))?;
        segment.rename(closed);
    }
    Ok(Some((segment, last)))
}

/// Returns the length of `bytes` without its final zeros. These are most of a preallocated segment, so it compares pages.
fn length_without_zeros(mut bytes: &[u8]) -> usize {
    while let Some(rest) = bytes.strip_suffix(&[0u8; 4096]) {
        bytes = rest;
    }
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last + 1)
}

/// Zeroes the bytes after the last valid entry. Fails instead if a later frame proves that they had been fsynced.
fn discard_torn_write(
    log_dir: &LogDir,
    path: &Path,
    buf: &Bytes,
    scan: &Scan,
) -> Result<(), RaftError> {
    let end = scan.end();
    let at = usize::try_from(end).unwrap_or(usize::MAX).min(buf.len());
    let used = length_without_zeros(&buf[at..]);
    if used == 0 {
        return Ok(());
    }
    for later in (at..at + used).step_by(ALIGN) {
        let Some(frame) = frame::parse(buf, later, scan.salt, later as u64) else {
            continue;
        };
        if frame.synced > end || later == at {
            let reason = format!(
                "entry is damaged, not torn: valid entry {} follows at offset {later}",
                frame.index
            );
            return Err(RaftError::Corrupt {
                file: path.to_path_buf(),
                offset: end,
                reason,
            });
        }
    }
    let bytes = used as u64;
    tracing::warn!(
        file = %path.display(), offset = end, bytes,
        "discarding a torn write at the end of the Raft log; it was never acknowledged"
    );
    let file = log_dir
        .disk
        .open(path, OpenMode::Write)
        .map_err(io_error("open", path))?;
    file.zero(end, bytes)
        .and_then(|()| file.sync_data())
        .map_err(io_error("discard torn write", path))
}
