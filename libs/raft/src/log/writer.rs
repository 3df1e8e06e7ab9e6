//! Writes the files of one log. Only one fsync thread uses a writer at a time.
//!
//! A crash at any point of any method leaves a state that recovery can handle. After an error the writer is unusable,
//! and its log fails permanently.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use ozone_disk::{Disk, DiskFile, OpenMode, TMP_SUFFIX};
use ozone_telemetry::metric;
use parking_lot::{Condvar, Mutex, RwLock};

use super::frame::{self, Salt};
use super::housekeeper::Housekeeper;
use super::meta::Meta;
use super::segment::{FILE_HEADER, NEXT_NAME, Segment, SegmentName, file_header};
use crate::timing::Meter;
use crate::types::{Entry, LogId, Vote};

/// Segments in order, shared with readers.
pub(super) type Segments = Arc<RwLock<Vec<Arc<Segment>>>>;

/// The directory of a log.
#[derive(Debug, Clone)]
pub(super) struct LogDir {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) segment_bytes: u64,
}

impl LogDir {
    /// Creates the zero-filled file that becomes the next segment.
    fn allocate(&self) -> io::Result<Arc<dyn DiskFile>> {
        let file = self
            .disk
            .open(&self.dir.join(NEXT_NAME), OpenMode::Truncate)?;
        file.zero(0, self.segment_bytes)?;
        file.sync_data()?;
        Ok(file)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.disk.sync_dir(&self.dir)
    }

    pub(super) fn rename(&self, from: SegmentName, to: SegmentName) -> io::Result<()> {
        self.disk.rename(&from.path(&self.dir), &to.path(&self.dir))
    }
}

/// The next segment, which is preallocated in the background.
#[derive(Debug, Default)]
struct NextSegment {
    slot: Mutex<Slot>,
    changed: Condvar,
}

#[derive(Debug, Default)]
enum Slot {
    #[default]
    Empty,
    Preparing,
    Ready(Arc<dyn DiskFile>),
}

#[derive(Debug)]
struct ActiveSegment {
    segment: Arc<Segment>,
    end: u64,
    synced: u64,
}

#[derive(Debug)]
pub(super) struct Writer {
    fsync: Arc<Meter>,
    log_dir: LogDir,
    segments: Segments,
    housekeeper: Arc<Housekeeper>,
    meta: Meta,
    active: Option<ActiveSegment>,
    next: Arc<NextSegment>,
    /// Encoded entries to be written at `active.end`. `ends` holds their end offsets in the file.
    buf: Vec<u8>,
    ends: Vec<u64>,
}

impl Writer {
    pub(super) fn new(
        log_dir: LogDir,
        segments: Segments,
        meta: Meta,
        housekeeper: Arc<Housekeeper>,
    ) -> Self {
        let last = segments.read().last().cloned();
        let active = last
            .filter(|segment| segment.name().last.is_none())
            .map(|segment| {
                let end = segment.end();
                ActiveSegment {
                    segment,
                    end,
                    synced: end,
                }
            });
        let writer = Self {
            fsync: Arc::default(),
            log_dir,
            segments,
            housekeeper,
            meta,
            active,
            next: Arc::default(),
            buf: Vec::new(),
            ends: Vec::new(),
        };
        if writer.active.is_none() {
            writer.prepare_next();
        }
        writer
    }

    pub(super) fn fsync_meter(&self) -> Arc<Meter> {
        self.fsync.clone()
    }

    /// Writes entries. They are durable after the next [`sync`](Self::sync).
    pub(super) fn write(&mut self, entries: &[Entry]) -> io::Result<()> {
        for entry in entries {
            while !self.try_buffer(entry) {
                self.write_buf()?;
                self.roll(entry.log_id.index())?;
            }
        }
        self.write_buf()
    }

    /// Encodes `entry` for the active segment. Returns false if there is no active segment or the entry does not fit.
    /// An empty segment accepts an entry of any size, and grows if necessary.
    fn try_buffer(&mut self, entry: &Entry) -> bool {
        let Some(active) = &self.active else {
            return false;
        };
        let buffered = self.buf.len();
        let (salt, offset) = (active.segment.salt, active.end + buffered as u64);
        frame::encode(entry, salt, offset, active.synced, &mut self.buf);
        let end = active.end + self.buf.len() as u64;
        if offset > FILE_HEADER && end > self.log_dir.segment_bytes {
            self.buf.truncate(buffered);
            return false;
        }
        self.ends.push(end);
        true
    }

    fn write_buf(&mut self) -> io::Result<()> {
        let Some(active) = &mut self.active else {
            return Ok(());
        };
        if self.buf.is_empty() {
            return Ok(());
        }
        active.segment.file.write_at(&self.buf, active.end)?;
        active.end += self.buf.len() as u64;
        debug_assert_eq!(
            self.ends.last(),
            Some(&active.end),
            "the last entry must end where the write ends"
        );
        active.segment.extend(&self.ends);
        self.buf.clear();
        self.ends.clear();
        if active.end > self.log_dir.segment_bytes / 2 {
            self.prepare_next();
        }
        Ok(())
    }

    /// Makes all written entries durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        let Some(active) = &mut self.active else {
            return Ok(());
        };
        debug_assert!(active.synced <= active.end, "synced beyond the written end");
        debug_assert!(self.buf.is_empty(), "fsync would miss buffered entries");
        if active.synced < active.end {
            let began = Instant::now();
            active.segment.file.sync_data()?;
            self.fsync.record(began.elapsed());
            active.synced = active.end;
            metrics::counter!(metric::RAFT_LOG_FSYNCS).increment(1);
        }
        Ok(())
    }

    /// Returns the index after the last written entry.
    pub(super) fn written(&self) -> u64 {
        self.segments
            .read()
            .last()
            .map_or(0, |segment| segment.next())
    }

    fn roll(&mut self, first: u64) -> io::Result<()> {
        self.sync()?;
        if let Some(active) = self.active.take() {
            debug_assert_eq!(active.synced, active.end, "closing an unsynced segment");
            debug_assert!(active.end > FILE_HEADER, "closing an empty segment");
            let open = active.segment.name();
            let closed = SegmentName {
                last: Some(active.segment.next() - 1),
                ..open
            };
            active.segment.file.set_len(active.end)?;
            self.log_dir.rename(open, closed)?;
            active.segment.rename(closed);
        }
        let file = self.take_next()?;
        let salt = Salt::random();
        file.write_at(&file_header(first, salt), 0)?;
        file.sync_data()?;
        let name = SegmentName { first, last: None };
        let next = self.log_dir.dir.join(NEXT_NAME);
        self.log_dir
            .disk
            .rename(&next, &name.path(&self.log_dir.dir))?;
        self.log_dir.sync()?;
        let segment = Arc::new(Segment::new(name, salt, file, vec![FILE_HEADER]));
        self.segments.write().push(segment.clone());
        self.active = Some(ActiveSegment {
            segment,
            end: FILE_HEADER,
            synced: FILE_HEADER,
        });
        Ok(())
    }

    fn prepare_next(&self) {
        let mut slot = self.next.slot.lock();
        if !matches!(*slot, Slot::Empty) {
            return;
        }
        *slot = Slot::Preparing;
        let (next, log_dir) = (self.next.clone(), self.log_dir.clone());
        self.housekeeper.run(move || {
            let allocated = log_dir.allocate();
            if let Err(cause) = &allocated {
                tracing::warn!(dir = %log_dir.dir.display(), %cause, "cannot preallocate the next log segment");
            }
            *next.slot.lock() = allocated.map_or(Slot::Empty, Slot::Ready);
            next.changed.notify_all();
        });
    }

    fn take_next(&self) -> io::Result<Arc<dyn DiskFile>> {
        let mut slot = self.next.slot.lock();
        while matches!(*slot, Slot::Preparing) {
            self.next.changed.wait(&mut slot);
        }
        match std::mem::take(&mut *slot) {
            Slot::Ready(file) => Ok(file),
            _ => self.log_dir.allocate(),
        }
    }

    pub(super) fn save_vote(&mut self, vote: Vote) -> io::Result<()> {
        self.meta.vote = Some(vote);
        self.save_meta()
    }

    pub(super) fn save_meta(&self) -> io::Result<()> {
        let began = Instant::now();
        self.meta.save(&*self.log_dir.disk, &self.log_dir.dir)?;
        // One fsync for the file, and one for its directory.
        self.fsync.record(began.elapsed() / 2);
        Ok(())
    }

    /// Durably removes the entries from `next` on. Works backwards, so that a crash can leave a longer log but never a
    /// gap.
    pub(super) fn truncate(&mut self, next: u64) -> io::Result<()> {
        self.sync()?;
        loop {
            let last = self.segments.read().last().cloned();
            let Some(segment) = last.filter(|segment| segment.next() > next) else {
                return Ok(());
            };
            self.active = None;
            if segment.first < next {
                return self.truncate_segment(&segment, next);
            }
            self.segments.write().pop();
            self.log_dir
                .disk
                .remove_file(&segment.name().path(&self.log_dir.dir))?;
            self.log_dir.sync()?;
        }
    }

    /// Atomically replaces a segment with a copy that ends before `next`. The copy can keep the salt, because it
    /// contains none of the removed frames.
    fn truncate_segment(&mut self, segment: &Segment, next: u64) -> io::Result<()> {
        debug_assert!(segment.first < next, "truncation would empty the segment");
        let open = SegmentName {
            first: segment.first,
            last: None,
        };
        if segment.name() != open {
            self.log_dir.rename(segment.name(), open)?;
            segment.rename(open);
            self.log_dir.sync()?;
        }
        let offsets = segment.offsets_before(next);
        let end = offsets.last().copied().unwrap_or(FILE_HEADER);
        let mut keep = vec![0; usize::try_from(end).map_err(io::Error::other)?];
        segment.file.read_exact_at(&mut keep, 0)?;
        let path = open.path(&self.log_dir.dir);
        let tmp = with_tmp_suffix(&path);
        let file = self.log_dir.disk.open(&tmp, OpenMode::Truncate)?;
        file.write_at(&keep, 0)?;
        file.zero(end, self.log_dir.segment_bytes.saturating_sub(end))?;
        file.sync_data()?;
        self.log_dir.disk.rename(&tmp, &path)?;
        self.log_dir.sync()?;
        let copy = Arc::new(Segment::new(open, segment.salt, file, offsets));
        if let Some(last) = self.segments.write().last_mut() {
            *last = copy.clone();
        }
        self.active = Some(ActiveSegment {
            segment: copy,
            end,
            synced: end,
        });
        Ok(())
    }

    /// Removes the closed segments that end at or before `upto`. If the log ends before `upto` (a snapshot was
    /// installed), removes all segments.
    pub(super) fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let index = upto.index();
        let purge_all = self.written() <= index;
        let obsolete: Vec<Arc<Segment>> = {
            let segments = self.segments.read();
            let closed = segments
                .iter()
                .filter(|s| s.name().last.is_some_and(|l| l <= index));
            if purge_all {
                segments.clone()
            } else {
                closed.cloned().collect()
            }
        };
        if obsolete.is_empty() && !purge_all {
            return Ok(());
        }
        self.sync()?;
        self.meta.purged = self.meta.purged.max(Some(upto));
        self.meta.save(&*self.log_dir.disk, &self.log_dir.dir)?;
        self.segments
            .write()
            .retain(|s| !obsolete.iter().any(|g| g.first == s.first));
        if purge_all {
            self.active = None;
        }
        let log_dir = self.log_dir.clone();
        self.housekeeper.run(move || {
            for segment in obsolete {
                let path = segment.name().path(&log_dir.dir);
                if let Err(cause) = log_dir.disk.remove_file(&path) {
                    tracing::warn!(path = %path.display(), %cause, "cannot remove purged log segment");
                }
            }
        });
        if self.active.is_none() {
            self.prepare_next();
        }
        Ok(())
    }
}

fn with_tmp_suffix(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_os_string();
    name.push(TMP_SUFFIX);
    PathBuf::from(name)
}
