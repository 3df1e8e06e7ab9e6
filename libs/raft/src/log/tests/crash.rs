//! Random power cuts and kills. Every acknowledged change must survive, and so must every entry that an earlier
//! recovery returned.

use std::collections::BTreeMap;

use ozone_disk::{FaultyDisk, OpenMode, PowerCut};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::frame;
use super::super::segment::{FILE_HEADER, read_salt};
use super::*;
use crate::types::{LogId, Vote};

/// The required and the optional content of the log.
#[derive(Default)]
struct Model {
    /// Acknowledged entries.
    acked: BTreeMap<u64, Entry>,
    /// Submitted but unacknowledged entries. Any prefix of them may survive.
    open: Vec<Entry>,
    vote: Option<Vote>,
    pending_vote: Option<Vote>,
    purged: Option<LogId>,
    term: u64,
}

impl Model {
    fn next(&self) -> u64 {
        let last = self.acked.keys().next_back().map(|index| index + 1);
        let purged = self.purged.map(|id| id.index() + 1);
        last.max(purged).unwrap_or(0) + self.open.len() as u64
    }

    fn check(&self, found: &[Entry], vote: Option<Vote>, seed: u64, round: u32) {
        let at = format!("seed {seed}, end {round}");
        let by_index: BTreeMap<u64, &Entry> = found.iter().map(|e| (e.log_id.index(), e)).collect();
        for (index, entry) in &self.acked {
            assert_eq!(
                by_index.get(index),
                Some(&entry),
                "{at}: entry {index} lost"
            );
        }
        let extra = self.acked.keys().next_back().map_or(0, |last| last + 1);
        let more = found.iter().filter(|e| e.log_id.index() >= extra);
        for (got, submitted) in more.zip(self.open.iter().map(Some).chain(std::iter::repeat(None)))
        {
            assert_eq!(
                Some(got),
                submitted,
                "{at}: an entry that was never submitted"
            );
        }
        assert!(
            vote == self.vote || vote == self.pending_vote,
            "{at}: vote lost"
        );
    }

    /// Uses the recovered state as the baseline for the next round.
    fn adopt(&mut self, found: Vec<Entry>, vote: Option<Vote>) {
        self.acked = found.into_iter().map(|e| (e.log_id.index(), e)).collect();
        self.open.clear();
        (self.vote, self.pending_vote) = (vote, vote);
    }
}

struct Run {
    rng: StdRng,
    model: Model,
    log: LogStore,
    disk: Arc<FaultyDisk>,
}

impl Run {
    fn batch(&mut self) -> Vec<Entry> {
        let first = self.model.next();
        let count = self.rng.random_range(1..8);
        let size = self.rng.random_range(0..2500);
        (first..first + count)
            .map(|index| entry(self.model.term, index, size))
            .collect()
    }

    /// Performs one random operation. An error means that the power went off.
    async fn step(&mut self) -> std::io::Result<()> {
        match self.rng.random_range(0..20) {
            0 => {
                self.model.term += 1;
                let vote = Vote::new(self.model.term, 5.into());
                self.model.pending_vote = Some(vote);
                self.log.save_vote(&vote).await?;
                self.model.vote = Some(vote);
                Ok(())
            }
            1 | 2 => self.truncate().await,
            3 => self.purge().await,
            _ => self.append().await,
        }
    }

    /// Appends a few batches before waiting for any.
    async fn append(&mut self) -> std::io::Result<()> {
        let mut waiting = Vec::new();
        for _ in 0..self.rng.random_range(1..4) {
            let entries = self.batch();
            let ack = submit(&mut self.log, entries.clone()).await?;
            waiting.push((entries.len(), ack));
            self.model.open.extend(entries);
        }
        for (count, ack) in waiting {
            ack.await.map_err(std::io::Error::other)??;
            let acknowledged = self.model.open.drain(..count);
            self.model
                .acked
                .extend(acknowledged.map(|e| (e.log_id.index(), e)));
        }
        Ok(())
    }

    async fn truncate(&mut self) -> std::io::Result<()> {
        let indexes: Vec<u64> = self.model.acked.keys().copied().skip(1).collect();
        if indexes.is_empty() {
            return Ok(());
        }
        let keep = indexes[self.rng.random_range(0..indexes.len())];
        let last = self.model.acked[&(keep - 1)].log_id;
        let cut = self.model.acked.split_off(&keep);
        self.model.open = cut.into_values().collect();
        self.log.truncate_after(Some(last)).await?;
        self.model.open.clear();
        Ok(())
    }

    async fn purge(&mut self) -> std::io::Result<()> {
        let indexes: Vec<u64> = self.model.acked.keys().copied().collect();
        if indexes.len() < 2 {
            return Ok(());
        }
        let upto = indexes[self.rng.random_range(0..indexes.len() / 2)];
        let id = self.model.acked[&upto].log_id;
        self.model.purged = Some(id);
        self.model.acked = self.model.acked.split_off(&(upto + 1));
        self.log.purge(id).await
    }

    /// Runs operations until the power goes off at a random write, fsync or rename.
    async fn run_until_crash(&mut self) {
        self.disk.power_off_after(self.rng.random_range(0..60));
        while self.step().await.is_ok() {}
        self.disk.power_off();
        // Waits until the fsync threads are done with this log; the result is irrelevant.
        let _ = self.log.drain().await;
        self.crash_or_kill();
    }

    /// Cuts the power, or kills the process, which leaves unsynced data for a later power cut to lose.
    fn crash_or_kill(&mut self) {
        if self.rng.random() {
            return self.disk.kill();
        }
        let seed = self.rng.random();
        self.disk.crash(PowerCut::Random(seed)).unwrap();
    }

    /// Reopens the log, sometimes with another crash during recovery.
    async fn reopen(&mut self, fixture: &Fixture, at: &str) -> LogStore {
        if self.rng.random() {
            self.disk.power_off_after(self.rng.random_range(0..6));
            match fixture.open() {
                Ok(log) => drop(log.drain().await),
                Err(RaftError::Io { .. }) => {}
                Err(other) => panic!("{at}: {other}"),
            }
            self.crash_or_kill();
        }
        fixture.open().unwrap_or_else(|e| panic!("{at}: {e}"))
    }
}

async fn run_crashes(seed: u64) {
    let disk = FaultyDisk::with_power_cuts(Arc::new(RealDisk));
    let mut fixture = Fixture::new(disk.clone());
    fixture.segment_bytes = 16 << 10;
    let log = fixture.open().unwrap();
    let rng = StdRng::seed_from_u64(seed);
    let mut run = Run {
        rng,
        model: Model {
            term: 1,
            ..Model::default()
        },
        log,
        disk,
    };
    for round in 0..12 {
        run.run_until_crash().await;
        run.log = run
            .reopen(&fixture, &format!("seed {seed}, end {round}"))
            .await;
        let found = read_all(&mut run.log).await;
        let vote = run.log.vote();
        run.model.check(&found, vote, seed, round);
        run.model.adopt(found, vote);
        run.model.purged = run.log.get_log_state().await.unwrap().last_purged_log_id;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_acknowledged_entry_survives_power_cuts_and_kills() {
    let first: u64 = std::env::var("SEED").map_or(1, |it| it.parse().unwrap());
    println!("seeds from {first}");
    for seed in first..first + 100 {
        run_crashes(seed).await;
    }
}

#[tokio::test]
async fn recovery_makes_unsynced_entries_durable() {
    let disk = FaultyDisk::with_power_cuts(Arc::new(RealDisk));
    let fixture = Fixture::new(disk.clone());
    let mut log = fixture.open().unwrap();
    append(&mut log, vec![entry(1, 0, 700)]).await.unwrap();
    // Killed between the write and its fsync.
    let path = fixture.path("log_inprogress_0");
    let mut written = Vec::new();
    let salt = read_salt(&disk.read(&path).unwrap(), 0).unwrap();
    let offset = FILE_HEADER + 40 + 704;
    frame::encode(&entry(1, 1, 700), salt, offset, 0, &mut written);
    let file = disk.open(&path, OpenMode::Write).unwrap();
    file.write_at(&written, offset).unwrap();
    disk.kill();
    drop(log);
    let mut log = fixture.open().unwrap();
    let found = [entry(1, 0, 700), entry(1, 1, 700)];
    assert_eq!(read_all(&mut log).await, found);
    disk.crash(PowerCut::Clean).unwrap();
    drop(log);
    assert_eq!(read_all(&mut fixture.open().unwrap()).await, found);
}
