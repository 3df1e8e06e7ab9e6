//! Four clients change and read four keys and one file, allocate blocks, and record the results.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use ozone_client::namespace::location_of;
use ozone_client::objects::{KeyName, NewKey, Page, S3Key};
use ozone_client::proto::{AllocateBlocksRequest, CommitRequest, InodeRef, WriteMode};
use ozone_client::wire::om::BucketLayoutProto::{FileSystemOptimized, ObjectStore};
use ozone_client::wire::om::Status;
use ozone_client::{Client, ClientError, Result, inline_extents};
use ozone_config::Config;
use tokio::time::sleep;

use super::is_transient;
use crate::admin::{Admin, VOLUME};
use crate::check::model::{Descriptor, Key, Op, Outcome, Run, Value};
use crate::check::{Event, History, Verdict, Via};
use crate::hosts::CLIENTS;
use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::{network, trace};

/// The file to which all clients append.
const FILE: KeyName<'_> = KeyName {
    volume: VOLUME,
    bucket: "files",
    key: "file",
};
const KEY_BUCKET: &str = "keys";
const KEYS: [Key; 4] = [Key::A, Key::B, Key::C, Key::Dir];
/// Larger than a sector, so that a power cut can tear a log entry.
const KEY_BYTES: usize = 700;

pub(super) struct SharedKeys {
    record: Rc<Record>,
    workers: Vec<Worker>,
}

impl SharedKeys {
    pub(super) async fn start(site: &Config, admin: &Admin) -> Result<Self> {
        admin.create_bucket(FILE.bucket, FileSystemOptimized).await;
        admin
            .create_bucket(KEY_BUCKET, pick(&[FileSystemOptimized, ObjectStore]))
            .await;
        let objects = admin.client().objects();
        objects.put_key(FILE, &[][..], NewKey::default()).await?;
        let record = Rc::<Record>::default();
        let workers =
            (0..CLIENTS.len()).map(|number| Worker::connect(number, site, record.clone()));
        let workers = try_join_all(workers).await?;
        Ok(Self { record, workers })
    }

    pub(super) async fn run(&self, end: Duration) {
        let workers = join_all(self.workers.iter().map(|worker| worker.run(end)));
        tokio::join!(workers, self.workers[0].allocate_blocks(end));
    }

    pub(super) async fn verify(&self) {
        join_all(self.workers.iter().map(Worker::read_all)).await;
        self.record.assert_linearizable();
    }
}

/// The record that all clients share.
#[derive(Default)]
struct Record {
    events: RefCell<Vec<Event>>,
    blocks: RefCell<BTreeSet<u64>>,
    /// The last value that was written to a key, and to the file.
    put: Cell<Value>,
    appended: Cell<Value>,
}

impl Record {
    fn assert_linearizable(&self) {
        let mut history = History {
            events: self.events.take(),
            ..History::default()
        };
        history.events.sort_by_key(|event| event.start);
        match history.check() {
            Verdict::Linearizable(results) => trace::event("linearizable", results),
            Verdict::Undecided => trace::event("undecided", "the search has reached its bound"),
            Verdict::Violation(counterexample) => panic!("{counterexample}"),
        }
    }

    /// Each write has a value of its own. Reads replace the writes once all values are used.
    fn next_op(&self) -> Op {
        let fresh = |last: &Cell<Value>| last.get().checked_add(1).inspect(|new| last.set(*new));
        let at = below(4) as usize;
        let (key, other) = (KEYS[at], KEYS[(at + pick(&[1, 2, 3])) % 4]);
        let recent = self.put.get().saturating_sub(below(3) as Value);
        let op = match below(20) {
            0 | 1 => fresh(&self.put).map(|value| Op::Put(key, value)),
            2 => fresh(&self.put).map(|value| Op::PutIfAbsent(key, value)),
            3 => fresh(&self.put).map(|value| Op::PutIfMatch(key, recent, value)),
            4 | 5 => Some(Op::Unlink(key)),
            6 | 7 => Some(Op::RenameIfAbsent(key, other)),
            8..=10 => fresh(&self.appended).map(|value| Op::Append((value, pick(&[1, 9, 40])))),
            11 => Some(Op::Read(Descriptor::Fresh)),
            12..=14 => Some(Op::Size),
            15 => Some(Op::Listed(key)),
            _ => None,
        };
        op.unwrap_or(Op::Get(key))
    }
}

struct Worker {
    number: usize,
    client: Client,
    file: InodeRef,
    record: Rc<Record>,
}

impl Worker {
    /// Clients 0 and 1 read from followers. Client 2 abandons slow calls. Client 3 stores its keys in blocks.
    async fn connect(number: usize, site: &Config, record: Rc<Record>) -> Result<Self> {
        let mut config = network::client_config(CLIENTS[number], site);
        match number {
            0 | 1 => config.follower_reads = true,
            2 => config.om_deadline = Duration::from_secs(2),
            _ => config.inline_limit = 0,
        }
        let client = Client::connect(config).await?;
        let file = client.objects().key_info(FILE).await?.inode;
        let file = location_of(&file.expect("an inode"))?.clone();
        Ok(Self {
            number,
            client,
            file,
            record,
        })
    }

    /// Runs random operations, in bursts, until the time `end`.
    async fn run(&self, end: Duration) {
        while kernel::now() < end {
            if one_in(4) {
                sleep(up_to_ms(500)).await;
            }
            self.perform(self.record.next_op()).await;
        }
    }

    /// Reads everything, and repeats each read until it succeeds.
    async fn read_all(&self) {
        let file = [Op::Read(Descriptor::Fresh)];
        for op in KEYS.map(Op::Get).into_iter().chain(file) {
            while !self.perform(op).await {
                sleep(up_to_ms(500)).await;
            }
        }
    }

    /// Allocates blocks until the time `end`, and until one allocation after it has succeeded.
    async fn allocate_blocks(&self, end: Duration) {
        loop {
            let is_last = kernel::now() >= end;
            match self.allocate().await {
                Ok(()) if is_last => return,
                Ok(()) => {}
                Err(error) => trace::event("failed allocation", error),
            }
            sleep(up_to_ms(600)).await;
        }
    }

    async fn allocate(&self) -> Result<()> {
        let request = AllocateBlocksRequest {
            bucket: self.file.dir,
            session: self.client.session().await?.id(),
            count: 2,
            size: 1 << 20,
            ..Default::default()
        };
        for block in self.client.namespace().allocate_blocks(request).await? {
            trace::event("block", format_args!("{}:{}", block.container, block.local));
            let is_new = self.record.blocks.borrow_mut().insert(block.local);
            assert!(is_new, "block id {} was issued twice", block.local);
        }
        Ok(())
    }

    /// Returns whether the outcome is known.
    async fn perform(&self, op: Op) -> bool {
        let start = kernel::now();
        let outcome = self.call(op).await.unwrap_or_else(|e| outcome_of(op, &e));
        let event = Event {
            client: self.number,
            // The checker allows this interface no exception.
            via: Via::S3,
            start,
            end: kernel::now(),
            op,
            outcome,
        };
        let is_known = !event.failed();
        trace::event(if is_known { "result" } else { "no result" }, &event);
        self.record.events.borrow_mut().push(event);
        is_known
    }

    async fn call(&self, op: Op) -> Result<Outcome> {
        let objects = self.client.objects();
        match op {
            Op::Put(key, value) => self.put(key, value, |_| {}).await?,
            Op::PutIfAbsent(key, value) => self.put(key, value, |s3| s3.if_absent = true).await?,
            Op::PutIfMatch(key, old, value) => {
                let condition = |s3: &mut S3Key| s3.if_match = Some(old.to_string());
                self.put(key, value, condition).await?;
            }
            Op::Unlink(key) if one_in(2) => objects.delete_key(name(key)).await?,
            Op::Unlink(key) => objects.delete_object(name(key), None).await?,
            Op::RenameIfAbsent(from, to) => objects.rename_key(name(from), name(to).key).await?,
            Op::Append(run) => self.append(run).await?,
            _ => return self.observe(op).await,
        }
        Ok(Outcome::Done)
    }

    async fn observe(&self, op: Op) -> Result<Outcome> {
        let objects = self.client.objects();
        Ok(match op {
            Op::Get(key) => match self.content(name(key)).await?[..] {
                [(value, KEY_BYTES)] => Outcome::Value(value),
                ref runs => panic!("{key:?} contains {runs:?}"),
            },
            Op::Read(_) => Outcome::Content(self.content(FILE).await?),
            Op::Size => Outcome::Size(objects.key_info(FILE).await?.data_size as usize),
            Op::Listed(key) => {
                let page = Page::default();
                let (keys, _) = objects.list_keys(FILE.volume, KEY_BUCKET, &page).await?;
                match keys.iter().any(|info| info.key_name == name(key).key) {
                    true => Outcome::Exists,
                    false => Outcome::Missing,
                }
            }
            _ => unreachable!("no client chooses {op:?}"),
        })
    }

    async fn put(&self, key: Key, value: Value, condition: impl FnOnce(&mut S3Key)) -> Result<()> {
        let mut upload = self.client.objects().upload(name(key), None);
        upload.write(Bytes::from(vec![value; KEY_BYTES])).await?;
        let mut attributes = S3Key {
            etag: Some(value.to_string()),
            ..S3Key::default()
        };
        condition(&mut attributes);
        upload.put(attributes).await.map(drop)
    }

    /// The OM chooses the offset, so a retry that is applied twice shows in the content.
    async fn append(&self, (value, count): Run) -> Result<()> {
        let request = CommitRequest {
            r#ref: Some(self.file.clone()),
            extents: inline_extents(vec![(0, vec![value; count].into())]),
            mode: WriteMode::Append.into(),
            ..Default::default()
        };
        self.client.namespace().commit(request).await.map(drop)
    }

    async fn content(&self, name: KeyName<'_>) -> Result<Vec<Run>> {
        let (info, reader) = self.client.objects().read_object(name).await?;
        let Some(reader) = reader else {
            return Ok(Vec::new());
        };
        let content = reader.read(0, info.data_size as usize).await?;
        let runs = content.chunk_by(|a, b| a == b);
        Ok(runs.map(|run| (run[0], run.len())).collect())
    }
}

fn name(key: Key) -> KeyName<'static> {
    KeyName {
        bucket: KEY_BUCKET,
        key: ["a", "b", "c", "d"][key as usize],
        ..FILE
    }
}

/// Panics on an error that no fault explains.
fn outcome_of(op: Op, error: &ClientError) -> Outcome {
    match error.om_status() {
        Some(Status::KeyNotFound) => Outcome::Missing,
        Some(Status::KeyAlreadyExists) => Outcome::Exists,
        Some(Status::EtagMismatch) => Outcome::Refused,
        // Every attempt to read the blocks has failed, and the key was replaced meanwhile.
        Some(Status::Stale) if matches!(op, Op::Get(_)) => Outcome::Failed(error.to_string()),
        _ if is_transient(error) => Outcome::Failed(error.to_string()),
        _ => panic!("{op:?} has failed with {error:?}"),
    }
}
