//! The record of one workload in a directory of its own, and its checks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::namespace::location_of;
use ozone_client::objects::KeyName;
use ozone_client::proto::InodeRef;
use ozone_client::{Client, Result};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::{BUCKET, PROGRAMS};
use crate::admin::VOLUME;
use crate::check::model::{Op, Outcome, Value};
use crate::check::{Event, History, Verdict, Via};
use crate::plan::{Fault, Plan};
use crate::{kernel, trace};

/// A call that takes this long shows that a lease may have expired.
const STALL: Duration = Duration::from_millis(400);
/// How long the OM may keep a file that has neither a name nor a descriptor.
const RELEASE_LIMIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Round {
    dir: String,
    client: Client,
    /// Whether no fault of the run excuses an error or an exception.
    is_calm: bool,
    turns: Option<Mutex<()>>,
    events: RefCell<Vec<Event>>,
    last_value: Cell<Value>,
    /// The inode numbers of the files that programs have created.
    files: RefCell<BTreeSet<u64>>,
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
            client: client.clone(),
            is_calm: !plan.has_outages(),
            turns: (!plan.injects(Fault::UnlinkDuringCreate)).then(Mutex::default),
            events: RefCell::default(),
            last_value: Cell::default(),
            files: RefCell::default(),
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

    /// Records an operation that has just ended.
    pub(super) fn record(
        &self,
        (client, via): (usize, Via),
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
            &event,
        );
        self.events.borrow_mut().push(event);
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

    /// Reads a file without a mount until that succeeds, and records the result as `op`.
    pub(super) async fn observe(
        &self,
        op: Op,
        path: &str,
        decode: impl Fn(Option<Bytes>) -> Outcome,
    ) {
        let (start, key) = (kernel::now(), format!("{}/{path}", self.dir));
        let content = loop {
            match self.read(&key).await {
                Ok(content) => break Some(content),
                Err(error) if error.errno() == libc::ENOENT => break None,
                Err(error) => trace::event("no result", format_args!("{key}: {error}")),
            }
            sleep(POLL_INTERVAL).await;
        };
        self.record((PROGRAMS, Via::S3), start, op, decode(content));
    }

    async fn read(&self, key: &str) -> Result<Bytes> {
        match self.client.objects().read_object(key_name(key)).await? {
            (info, Some(reader)) => reader.read(0, info.data_size as usize).await,
            (_, None) => Ok(Bytes::new()),
        }
    }

    /// Returns the start of the first call that an outage may have held up.
    fn first_stall(&self) -> Option<Duration> {
        let events = self.events.borrow();
        let stalls = events.iter().filter(|it| it.end - it.start >= STALL);
        stalls.map(|it| it.start).min().filter(|_| !self.is_calm)
    }

    /// A call may fail if its mount was killed, or if a fault may have ended a lease before.
    pub(super) fn assert_failures_explained(&self) {
        let events = self.events.borrow();
        let trouble = self.first_stall();
        for event in events.iter().filter(|event| event.failed()) {
            let is = |errno| event.outcome == failure(errno);
            let is_troubled = trouble.is_some_and(|since| since <= event.end);
            assert!(
                is(Errno::ENOTCONN)
                    || is_troubled && [Errno::EIO, Errno::ESTALE].into_iter().any(is),
                "no fault explains this error in {}: {event}",
                self.dir
            );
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

    pub(super) fn assert_linearizable(self) {
        let mut history = History {
            // An election stalls the calls.
            new_term: self.first_stall(),
            events: self.events.take(),
            ..History::default()
        };
        history.events.sort_by_key(|event| event.start);
        // Until an append is answered, other mounts can read it while its own mount does not.
        let is_strict = |event: &&mut Event| self.is_calm && !matches!(event.op, Op::Read(_));
        for event in history.events.iter_mut().filter(is_strict) {
            // The checker allows this interface no exception.
            event.via = Via::S3;
        }
        match history.check() {
            Verdict::Linearizable(results) => trace::event("linearizable round", results),
            Verdict::Undecided => trace::event("undecided round", &self.dir),
            Verdict::Violation(counterexample) => panic!("{}: {counterexample}", self.dir),
        }
    }
}

pub(super) fn failure(errno: Errno) -> Outcome {
    Outcome::Failed(format!("{errno:?}"))
}
