#![allow(clippy::unwrap_used, clippy::expect_used)]

mod crash;
mod damage;
mod format;
mod group_commit;
mod suite;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use openraft::alias::OneshotReceiverOf;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, RaftLogReader};
use ozone_disk::{Disk, RealDisk};

use super::{Flushers, LogOptions, LogStore};
use crate::RaftError;
use crate::types::{Entry, Proposal, Types, log_id};

/// A log in a temporary directory.
struct Fixture {
    _guard: tempfile::TempDir,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
}

impl Fixture {
    fn new(disk: Arc<dyn Disk>) -> Self {
        let guard = tempfile::tempdir().unwrap();
        let dir = guard.path().join("group").join("current");
        Self {
            _guard: guard,
            dir,
            disk,
            segment_bytes: 64 << 10,
        }
    }

    fn real() -> Self {
        Self::new(Arc::new(RealDisk))
    }

    fn open(&self) -> Result<LogStore, RaftError> {
        self.open_with(&Flushers::default())
    }

    /// Opens the log with fsync threads that other logs share.
    fn open_with(&self, flushers: &Flushers) -> Result<LogStore, RaftError> {
        let options = LogOptions {
            disk: self.disk.clone(),
            segment_bytes: self.segment_bytes,
            cache_bytes: 4096,
        };
        LogStore::open(&self.dir, options, flushers)
    }

    fn files(&self) -> Vec<String> {
        let list = self.disk.list(&self.dir).unwrap();
        list.into_iter().map(|entry| entry.name).collect()
    }

    fn path(&self, prefix: &str) -> PathBuf {
        let name = self
            .files()
            .into_iter()
            .find(|name| name.starts_with(prefix));
        self.dir
            .join(name.unwrap_or_else(|| panic!("no {prefix}* in {:?}", self.files())))
    }
}

fn entry(term: u64, index: u64, size: usize) -> Entry {
    // Every byte depends on the entry's index and term.
    let data: Vec<u8> = (0..size)
        .map(|at| (index + term * 7 + at as u64) as u8)
        .collect();
    Entry {
        log_id: log_id(term, index),
        payload: EntryPayload::Normal(Proposal::Command(Bytes::from(data))),
    }
}

type FlushAck = OneshotReceiverOf<Types, std::io::Result<()>>;

/// Appends entries and returns a receiver that completes when they are durable.
async fn submit(log: &mut LogStore, entries: Vec<Entry>) -> std::io::Result<FlushAck> {
    let (sender, ack) = Types::oneshot();
    log.append(entries, IOFlushed::signal(sender)).await?;
    Ok(ack)
}

async fn append(log: &mut LogStore, entries: Vec<Entry>) -> std::io::Result<()> {
    submit(log, entries).await?.await.unwrap()
}

async fn read_all(log: &mut LogStore) -> Vec<Entry> {
    log.try_get_log_entries(..).await.unwrap()
}

fn flip_byte(path: &Path, offset: u64) {
    let mut content = std::fs::read(path).unwrap();
    content[usize::try_from(offset).unwrap()] ^= 0x55;
    std::fs::write(path, content).unwrap();
}

#[tokio::test]
async fn entries_over_many_segments_are_read_back_after_a_restart() {
    let fixture = Fixture::real();
    let entries: Vec<Entry> = (0..500)
        .map(|index| entry(1 + index / 100, index, 700))
        .collect();
    let mut log = fixture.open().unwrap();
    for chunk in entries.chunks(37) {
        append(&mut log, chunk.to_vec()).await.unwrap();
    }
    assert_eq!(read_all(&mut log).await, entries);
    drop(log);
    let closed = fixture
        .files()
        .iter()
        .filter(|name| name.contains('-') && name.starts_with("log_"))
        .count();
    assert!(closed >= 4, "{:?}", fixture.files());
    let mut log = fixture.open().unwrap();
    assert_eq!(read_all(&mut log).await, entries);
    let some = log.limited_get_log_entries(123, 400).await.unwrap();
    assert_eq!(some[0], entries[123]);
}

#[tokio::test]
async fn an_entry_larger_than_a_segment_is_kept() {
    let fixture = Fixture::real();
    let entries = vec![entry(1, 0, 10), entry(1, 1, 200_000), entry(1, 2, 10)];
    let mut log = fixture.open().unwrap();
    append(&mut log, entries.clone()).await.unwrap();
    drop(log);
    assert_eq!(read_all(&mut fixture.open().unwrap()).await, entries);
}

#[tokio::test]
async fn truncation_across_segments_is_durable_and_new_entries_follow() {
    let fixture = Fixture::real();
    let mut log = fixture.open().unwrap();
    let entries: Vec<Entry> = (0..300).map(|index| entry(1, index, 700)).collect();
    append(&mut log, entries.clone()).await.unwrap();
    log.truncate_after(Some(log_id(1, 100))).await.unwrap();
    drop(log);
    let mut log = fixture.open().unwrap();
    assert_eq!(read_all(&mut log).await, entries[..=100]);
    let newer: Vec<Entry> = (101..250).map(|index| entry(2, index, 500)).collect();
    append(&mut log, newer.clone()).await.unwrap();
    log.truncate_after(Some(log_id(2, 200))).await.unwrap();
    let expected: Vec<Entry> = entries[..=100]
        .iter()
        .chain(&newer[..100])
        .cloned()
        .collect();
    assert_eq!(read_all(&mut log).await, expected);
    drop(log);
    assert_eq!(read_all(&mut fixture.open().unwrap()).await, expected);
    let mut log = fixture.open().unwrap();
    log.truncate_after(None).await.unwrap();
    append(&mut log, vec![entry(3, 0, 5)]).await.unwrap();
    drop(log);
    assert_eq!(
        read_all(&mut fixture.open().unwrap()).await,
        [entry(3, 0, 5)]
    );
}

#[tokio::test]
async fn purge_removes_whole_segments_and_nothing_else() {
    let fixture = Fixture::real();
    let mut log = fixture.open().unwrap();
    let entries: Vec<Entry> = (0..500).map(|index| entry(1, index, 700)).collect();
    append(&mut log, entries.clone()).await.unwrap();
    log.purge(log_id(1, 250)).await.unwrap();
    assert_eq!(read_all(&mut log).await, entries[251..]);
    log.drain().await.unwrap();
    drop(log);
    let mut log = fixture.open().unwrap();
    assert_eq!(read_all(&mut log).await, entries[251..]);
    assert!(
        !fixture
            .files()
            .iter()
            .any(|name| name.starts_with("log_0-")),
        "{:?}",
        fixture.files()
    );
    // Simulates installing a snapshot that is far ahead of this log.
    log.purge(log_id(3, 900)).await.unwrap();
    append(&mut log, vec![entry(3, 901, 20)]).await.unwrap();
    drop(log);
    let mut log = fixture.open().unwrap();
    assert_eq!(read_all(&mut log).await, [entry(3, 901, 20)]);
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(log_id(3, 900)));
}

#[tokio::test]
async fn recovery_removes_a_segment_left_by_a_full_purge() {
    let fixture = Fixture::real();
    let mut log = fixture.open().unwrap();
    let entries = (0..60).map(|index| entry(1, index, 700)).collect();
    append(&mut log, entries).await.unwrap();
    let path = fixture.path("log_inprogress_0");
    let content = std::fs::read(&path).unwrap();
    log.purge(log_id(3, 900)).await.unwrap();
    append(&mut log, vec![entry(3, 901, 20)]).await.unwrap();
    log.drain().await.unwrap();
    drop(log);
    std::fs::write(&path, content).unwrap();
    let mut log = fixture.open().unwrap();
    assert_eq!(read_all(&mut log).await, [entry(3, 901, 20)]);
    assert!(!path.exists());
}

#[tokio::test]
async fn the_vote_survives_a_restart() {
    let fixture = Fixture::real();
    let mut log = fixture.open().unwrap();
    assert!(log.is_pristine());
    let vote = crate::types::Vote::new_committed(7, 42.into());
    log.save_vote(&vote).await.unwrap();
    drop(log);
    let log = fixture.open().unwrap();
    assert_eq!(log.vote(), Some(vote));
    assert!(!log.is_pristine());
    let meta = std::fs::read_to_string(fixture.path("raft-meta")).unwrap();
    assert!(meta.contains("term=7\n"), "{meta}");
}
