//! Implements openraft's log storage traits.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;

use futures::{Stream, stream};
use openraft::entry::RaftPayload;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use ozone_common::supervisor;
use ozone_disk::Disk;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::conf;
use super::flusher::{Flusher, Flushers, Op, Pending};
use super::recovery::{Recovered, recover};
use super::segment::Segment;
use super::state::State;
use super::writer::{LogDir, Segments, Writer};
use crate::RaftError;
use crate::error::io_error;
use crate::timing::Meter;
use crate::types::{Entry, LogId, Types, Vote};

/// Size of one read for replication or apply.
const READ_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(crate) struct LogOptions {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) segment_bytes: u64,
    pub(crate) cache_bytes: usize,
}

/// One log; shared between openraft's tasks and the fsync threads.
pub(super) struct Log {
    log_dir: LogDir,
    cache_bytes: usize,
    /// Whether the log existed before it was opened.
    existed: bool,
    state: Mutex<State>,
    segments: Segments,
    fsync: Arc<Meter>,
    writer: Mutex<Writer>,
    pub(super) pending: Mutex<Pending>,
    flusher: Arc<Flusher>,
    /// The barrier of a cancelled [`LogStore::wait_durable`]. A disk that hangs thus queues only one.
    barrier: tokio::sync::Mutex<Option<oneshot::Receiver<io::Result<()>>>>,
}

impl Log {
    /// Runs `change` on the writer. The first error fails the log permanently: a failed fsync may have lost any
    /// unsynced data, so no later write may be acknowledged.
    pub(super) fn with_writer<T>(
        &self,
        change: impl FnOnce(&mut Writer) -> io::Result<T>,
    ) -> io::Result<T> {
        self.check()?;
        let result = change(&mut self.writer.lock());
        if let Err(cause) = &result {
            tracing::error!(dir = %self.log_dir.dir.display(), %cause, "Raft log write failed: check the disk and restart");
            self.state.lock().failed = Some(cause.to_string());
        }
        result
    }

    fn check(&self) -> io::Result<()> {
        match &self.state.lock().failed {
            None => Ok(()),
            Some(why) => Err(io::Error::other(format!("the log failed before: {why}"))),
        }
    }

    pub(super) fn evict(&self, written: u64) {
        self.state.lock().evict(written, self.cache_bytes);
    }

    fn segment_of(&self, index: u64) -> Option<Arc<Segment>> {
        let segments = self.segments.read();
        let after = segments.partition_point(|segment| segment.first <= index);
        let segment = segments.get(after.checked_sub(1)?)?;
        (index < segment.next()).then(|| segment.clone())
    }
}

/// A cloneable handle to a log.
#[derive(Clone)]
pub(crate) struct LogStore(Arc<Log>);

/// The result of a lookup: cached entries, or a segment and the indexes to read from it.
enum EntrySource {
    Entries(Vec<Entry>),
    InFile(Arc<Segment>, Range<u64>),
}

impl LogStore {
    /// Opens or creates the log in `dir`. Blocks.
    pub(crate) fn open(
        dir: &Path,
        options: LogOptions,
        flushers: &Flushers,
    ) -> Result<Self, RaftError> {
        let LogOptions {
            disk,
            segment_bytes,
            cache_bytes,
        } = options;
        let log_dir = LogDir {
            disk,
            dir: dir.to_path_buf(),
            segment_bytes,
        };
        let Recovered {
            meta,
            existed,
            segments,
            last,
        } = recover(&log_dir)?;
        let info = log_dir.disk.metadata(dir).map_err(io_error("stat", dir))?;
        let flusher = flushers
            .of_device(info.device)
            .map_err(io_error("start fsync threads", dir))?;
        let state = State::recovered(meta.vote, meta.purged, last);
        let segments = Segments::new(segments.into());
        let writer = Writer::new(
            log_dir.clone(),
            segments.clone(),
            meta,
            flusher.housekeeper.clone(),
        );
        Ok(Self(Arc::new(Log {
            log_dir,
            cache_bytes,
            existed,
            state: Mutex::new(state),
            segments,
            fsync: writer.fsync_meter(),
            writer: Mutex::new(writer),
            pending: Mutex::default(),
            flusher,
            barrier: tokio::sync::Mutex::default(),
        })))
    }

    pub(crate) fn fsync_meter(&self) -> Arc<Meter> {
        self.0.fsync.clone()
    }

    /// Returns the last persisted vote.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.0.state.lock().vote
    }

    /// Returns whether the log, even an empty one, existed before it was opened.
    pub(crate) fn existed(&self) -> bool {
        self.0.existed
    }

    /// Durably creates the log by writing `raft-meta`.
    pub(crate) async fn begin(&self) -> io::Result<()> {
        let log = self.0.clone();
        let begin = move || log.with_writer(|writer| writer.save_meta());
        supervisor::spawn_blocking(begin)
            .await
            .map_err(io::Error::other)?
    }

    /// Returns the last purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.0.state.lock().purged
    }

    /// Returns the last entry, or the purge point if there is none.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.0.state.lock().last
    }

    /// Returns the size of all segments, without preallocated space.
    pub(crate) fn bytes(&self) -> u64 {
        self.0
            .segments
            .read()
            .iter()
            .map(|segment| segment.end())
            .sum()
    }

    /// Returns the index of the entry in which the newest `bytes` begin, or 0 if the log is smaller.
    pub(crate) fn start_of_newest(&self, mut bytes: u64) -> u64 {
        for segment in self.0.segments.read().iter().rev() {
            let end = segment.end();
            if bytes <= end {
                return segment.index_at(end - bytes);
            }
            bytes -= end;
        }
        0
    }

    /// Returns whether the log has never stored a vote or an entry.
    pub(crate) fn is_pristine(&self) -> bool {
        let state = self.0.state.lock();
        state.vote.is_none() && state.last.is_none()
    }

    /// Waits until all appended entries are durable. May be cancelled.
    pub(crate) async fn wait_durable(&self) -> io::Result<()> {
        let mut barrier = self.0.barrier.lock().await;
        if let Some(earlier) = barrier.as_mut() {
            // A failure is permanent, so the check below finds it.
            let _ = earlier.await;
        }
        let (done, waiting) = oneshot::channel();
        self.0.flusher.submit(self.0.clone(), Op::Barrier { done });
        let outcome = barrier.insert(waiting).await;
        *barrier = None;
        outcome.map_err(io::Error::other)??;
        self.0.check()
    }

    /// Waits for all submitted operations, including background file operations.
    pub(crate) async fn drain(&self) -> io::Result<()> {
        let written = self.submit(|done| Op::Barrier { done }).await;
        let (done, waiting) = oneshot::channel();
        self.0.flusher.housekeeper.run(move || {
            let _ = done.send(());
        });
        waiting.await.map_err(io::Error::other)?;
        written
    }

    async fn submit(&self, op: impl FnOnce(super::flusher::Done) -> Op) -> io::Result<()> {
        let (done, waiting) = oneshot::channel();
        self.0.flusher.submit(self.0.clone(), op(done));
        waiting
            .await
            .map_err(|_| io::Error::other("the fsync threads have exited"))?
    }

    /// Locates the first entries of `[from, to)`.
    fn find(&self, from: u64, to: u64, limit: usize) -> io::Result<EntrySource> {
        let state = self.0.state.lock();
        let from = from.max(state.first());
        let to = to.min(state.next());
        if from >= to {
            return Ok(EntrySource::Entries(Vec::new()));
        }
        let cached_from = state.cached_from();
        if from >= cached_from {
            return Ok(EntrySource::Entries(state.cached(from..to, limit)));
        }
        drop(state);
        let Some(segment) = self.0.segment_of(from) else {
            // The log may start after `from`.
            let begins = self.0.segments.read().first().map(|segment| segment.first);
            let begins = begins.filter(|first| *first > from).unwrap_or(cached_from);
            return self.find(begins, to, limit);
        };
        let end = to.min(cached_from).min(segment.next());
        Ok(EntrySource::InFile(segment, from..end))
    }

    /// Reads entries `[from, to)`, up to about `limit` bytes but at least one entry if any exists.
    async fn read_some(&self, from: u64, to: u64, limit: usize) -> io::Result<Vec<Entry>> {
        let (segment, range) = match self.find(from, to, limit)? {
            EntrySource::Entries(entries) => return Ok(entries),
            EntrySource::InFile(segment, range) => (segment, range),
        };
        let read = move || segment.read(range.start, range.end, limit as u64);
        supervisor::spawn_blocking(read)
            .await
            .map_err(io::Error::other)?
    }
}

fn bounds(range: impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(at) => *at,
        Bound::Excluded(at) => at + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(at) => at + 1,
        Bound::Excluded(at) => *at,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<Types> for LogStore {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(range);
        let log = self.clone();
        let chunks = stream::try_unfold((log, from), move |(log, from)| async move {
            let entries = log.read_some(from, to, READ_BYTES).await?;
            let next = entries.last().map(|entry| entry.log_id.index() + 1);
            Ok::<_, io::Error>(
                next.map(|next| (stream::iter(entries.into_iter().map(Ok)), (log, next))),
            )
        });
        futures::TryStreamExt::try_flatten(chunks)
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (mut from, to) = bounds(range);
        let mut all = Vec::new();
        loop {
            let some = self.read_some(from, to, usize::MAX).await?;
            let Some(last) = some.last() else {
                return Ok(all);
            };
            from = last.log_id.index() + 1;
            all.extend(some);
        }
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read_some(start, end, READ_BYTES).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.vote())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let state = self.0.state.lock();
        Ok(LogState {
            last_purged_log_id: state.purged,
            last_log_id: state.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = *vote;
        self.submit(|done| Op::Vote { vote, done }).await?;
        self.0.state.lock().vote = Some(vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.0.check()?;
        let entries: Vec<Entry> = entries.into_iter().collect();
        let with_members = entries.iter().rev().find_map(|entry| {
            entry
                .payload
                .get_membership()
                .map(|membership| (entry.log_id, membership))
        });
        self.0.state.lock().append(&entries);
        self.0
            .flusher
            .submit(self.0.clone(), Op::Append { entries, flushed });
        if let Some((at, membership)) = with_members {
            let log_dir = self.0.log_dir.clone();
            self.0.flusher.housekeeper.run(move || {
                conf::save(&*log_dir.disk, &log_dir.dir, &at, &membership);
            });
        }
        // Each proposal wakes the Raft task ahead of all others. Requests that are ready go first now, so that their
        // proposals share the next append and fsync. An idle runtime continues at once.
        tokio::task::yield_now().await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let next = last.map_or(0, |id| id.index() + 1);
        self.0.state.lock().truncate(next, last);
        self.submit(|done| Op::Truncate { next, done }).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.0.state.lock().purge(upto);
        self.0.flusher.submit(self.0.clone(), Op::Purge { upto });
        Ok(())
    }
}
