//! The record of one workload in a directory of its own, and its checks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::namespace::location_of;
use ozone_client::objects::KeyName;
use ozone_client::proto::InodeRef;
use ozone_client::{Client, Result};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::program::{WHOLE_FILE, runs};
use super::workloads::outputs::{Output, WRITERS};
use super::{BUCKET, PROGRAMS};
use crate::admin::VOLUME;
use crate::check::model::{Key, Op, Outcome, Value};
use crate::check::{Event, History, Lapse, Verdict, Via};
use crate::fuse::File;
use crate::plan::{Fault, Feature, Plan};
use crate::{kernel, trace};

/// How long the OM may keep a file that has neither a name nor a descriptor.
const RELEASE_LIMIT: Duration = Duration::from_secs(15);
/// How long a mount may keep old pages after the repairs.
const RESET_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The death of a mount or its server, or a silence for which the OM may evict it. Nothing else excuses an error or a loss.
#[derive(Clone, Copy)]
pub(super) struct Crash {
    pub(super) via: Via,
    pub(super) since: Duration,
    /// The errors that its programs may get.
    pub(super) errors: &'static [Errno],
    /// Whether it may lose locks, and keep old pages for good. A takeover does neither.
    pub(super) ends_session: bool,
    /// Whether the mount outlives the end of its session.
    pub(super) returns: bool,
}

pub(super) struct Round {
    dir: String,
    pub(super) links_across_directories: bool,
    pub(super) client: Client,
    pub(super) outputs: RefCell<[Output; WRITERS]>,
    turns: Option<Mutex<()>>,
    /// Each with the numbers of the histories that it belongs to.
    events: RefCell<Vec<(Range<usize>, Event)>>,
    crashes: RefCell<Vec<Crash>>,
    last_value: Cell<Value>,
    /// The inode numbers of the files that programs have created.
    files: RefCell<BTreeSet<u64>>,
    /// Cached descriptors of the shared file, which stay open until all faults have ended.
    readers: RefCell<Vec<(Via, File)>>,
}

fn key_name(key: &str) -> KeyName<'_> {
    KeyName {
        volume: VOLUME,
        bucket: BUCKET,
        key,
    }
}

impl Round {
    pub(super) fn new(number: usize, client: &Client, plan: &Plan) -> Self {
        Self {
            dir: format!("round{number}"),
            links_across_directories: !plan.has(Feature::MountedObjects),
            client: client.clone(),
            outputs: RefCell::default(),
            turns: (!plan.injects(Fault::UnlinkDuringCreate)).then(Mutex::default),
            events: RefCell::default(),
            crashes: RefCell::default(),
            last_value: Cell::default(),
            files: RefCell::default(),
            readers: RefCell::default(),
        }
    }

    pub(super) fn dir(&self) -> &str {
        &self.dir
    }

    /// Returns a value that no other write of the round has.
    pub(super) fn new_value(&self) -> Value {
        self.last_value
            .update(|last| last.checked_add(1).expect("a round has few steps"));
        self.last_value.get()
    }

    pub(super) fn last_value(&self) -> Value {
        self.last_value.get()
    }

    pub(super) fn add_crash(&self, crash: Crash) {
        self.crashes.borrow_mut().push(crash);
    }

    /// Runs a create or a removal. These overlap only with [`Fault::UnlinkDuringCreate`].
    pub(super) async fn in_turn<T>(&self, call: impl Future<Output = T>) -> T {
        let _turn = match &self.turns {
            Some(turns) => Some(turns.lock().await),
            None => None,
        };
        call.await
    }

    pub(super) fn add_file(&self, ino: u64) {
        self.files.borrow_mut().insert(ino);
    }

    pub(super) fn keep_reader(&self, via: Via, file: File) {
        self.readers.borrow_mut().push((via, file));
    }

    /// Records an operation that has just ended.
    pub(super) fn record(
        &self,
        (client, via): (usize, Via),
        subjects: Range<usize>,
        start: Duration,
        op: Op,
        outcome: Outcome,
    ) {
        let end = kernel::now();
        let event = Event {
            client,
            via,
            start,
            end,
            op,
            outcome,
        };
        trace::event(
            if event.failed() {
                "failed system call"
            } else {
                "system call"
            },
            format_args!("{event} in {subjects:?}"),
        );
        self.events.borrow_mut().push((subjects, event));
    }

    /// Records a read without a mount that has just ended.
    pub(super) fn record_stored(&self, subject: usize, start: Duration, op: Op, found: Outcome) {
        self.record((PROGRAMS, Via::S3), subject..subject + 1, start, op, found);
    }

    /// Deletes a file or a tree without a mount. A failure is one more course of the race.
    pub(super) async fn delete(&self, path: &str) {
        let key = format!("{}/{path}", self.dir);
        if self
            .client
            .objects()
            .delete_tree(key_name(&key))
            .await
            .is_ok()
        {
            trace::event("deleted under mounts", key);
        }
    }

    /// Reads a file without a mount, and records the result as `op`.
    pub(super) async fn observe(
        &self,
        op: Op,
        path: &str,
        decode: impl Fn(Option<Bytes>) -> Outcome,
    ) {
        let (start, content) = self.read_stored(path).await;
        self.record_stored(0, start, op, decode(content));
    }

    /// Reads a file without a mount until that succeeds. Returns the start too.
    pub(super) async fn read_stored(&self, path: &str) -> (Duration, Option<Bytes>) {
        let (start, key) = (kernel::now(), format!("{}/{path}", self.dir));
        let content = loop {
            match self.read(&key).await {
                Ok(content) => break Some(content),
                Err(error) if error.errno() == libc::ENOENT => break None,
                Err(error) => trace::event("no result", format_args!("{key}: {error}")),
            }
            sleep(POLL_INTERVAL).await;
        };
        (start, content)
    }

    async fn read(&self, key: &str) -> Result<Bytes> {
        match self.client.objects().read_object(key_name(key)).await? {
            (info, Some(reader)) => reader.read(0, info.data_size as usize).await,
            (_, None) => Ok(Bytes::new()),
        }
    }

    /// Mounts wait through all outages, so a call may fail only after the crash of its own mount.
    pub(super) fn assert_failures_explained(&self) {
        let events = self.events.borrow();
        for (_, event) in events.iter().filter(|(_, event)| event.failed()) {
            let is = |errno: &Errno| event.outcome == failure(*errno);
            let explains = |crash: &Crash| {
                crash.via == event.via && crash.since <= event.end && crash.errors.iter().any(is)
            };
            assert!(
                self.crashes.borrow().iter().any(explains),
                "no fault explains this error in {}: {event}",
                self.dir
            );
        }
    }

    /// Each older descriptor must come to show the stored bytes, without a new open. That of a crashed mount may fail.
    pub(super) async fn assert_pages_current(&self) {
        for (via, file) in self.readers.take() {
            let stored = self.read_stored("file").await.1.unwrap_or_default();
            let deadline = kernel::now() + RESET_LIMIT;
            while let Ok(cached) = Box::pin(file.read(0, WHOLE_FILE)).await
                && cached != stored
            {
                assert!(
                    kernel::now() < deadline,
                    "{via:?} still reads {:?} instead of {:?} in {}",
                    runs(&cached),
                    runs(&stored),
                    self.dir
                );
                sleep(POLL_INTERVAL).await;
            }
            _ = file.close().await;
        }
    }

    /// All descriptors are closed, so the OM must free each file that has no name.
    pub(super) async fn assert_orphans_released(&self) {
        let info = self
            .client
            .objects()
            .key_info(key_name(&format!("{}/file", self.dir)))
            .await;
        let inode = info.expect("the file exists").inode.expect("an inode");
        let neighbour = location_of(&inode).expect("a location");
        let deadline = kernel::now() + RELEASE_LIMIT;
        for object_id in self.files.take() {
            let file = InodeRef {
                object_id,
                ..neighbour.clone()
            };
            while let Ok(found) = self.client.namespace().get_attr(file.clone()).await
                && found.row.is_some_and(|row| row.nlink == 0)
            {
                trace::event("awaited orphan", object_id);
                assert!(
                    kernel::now() < deadline,
                    "the OM keeps the closed orphan {object_id} of {}",
                    self.dir
                );
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Of the calls on other subjects, a history keeps the errors, the durations, the syncs, and that writes lock pages.
    fn history(&self, subject: usize, lapses: &[Lapse]) -> History {
        let select = |(subjects, event): &(Range<usize>, Event)| {
            let mut event = event.clone();
            event.op = match event.op {
                op if subjects.contains(&subject) || op == Op::Sync => op,
                Op::Write(..) => Op::Write(Key::B, 0),
                _ => Op::Other("elsewhere"),
            };
            event
        };
        let crashes = self.crashes.borrow();
        let mut history = History {
            events: self.events.borrow().iter().map(select).collect(),
            lapses: lapses.to_vec(),
            killed: crashes
                .iter()
                .filter(|it| it.ends_session)
                .map(|it| (it.via, it.since))
                .collect(),
            returned: (crashes.iter().filter(|it| it.returns))
                .map(|it| (it.via, it.since))
                .collect(),
            ..History::default()
        };
        history.events.sort_by_key(|event| event.start);
        history
    }

    pub(super) fn assert_linearizable(&self, lapses: &[Lapse]) {
        let count = self.events.borrow().iter().map(|it| it.0.end).max();
        let mut results = Some(0);
        for subject in 0..count.unwrap_or(0) {
            match self.history(subject, lapses).check() {
                Verdict::Linearizable(more) => results = results.map(|sum| sum + more),
                Verdict::Undecided => results = None,
                Verdict::Violation(example) => panic!("{}, history {subject}: {example}", self.dir),
            }
        }
        match results {
            Some(results) => trace::event("linearizable round", results),
            None => trace::event("undecided round", &self.dir),
        }
    }
}

pub(super) fn failure(errno: Errno) -> Outcome {
    Outcome::Failed(format!("{errno:?}"))
}
