//! One sequential client in one round: it runs operations and records them.

use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;

use crate::check::model::{Op, Outcome, Value};
use crate::check::{Event, Via};
use crate::long::remote::Remote;
use crate::long::worker::{Worker, done};

/// The bucket, as one mount shows it.
#[derive(Clone)]
pub(crate) struct Root {
    pub(crate) mount: usize,
    pub(crate) path: PathBuf,
    /// A local directory has none.
    pub(crate) log: Option<PathBuf>,
}

/// The state that the clients of a round share.
pub(crate) struct Shared {
    pub(crate) start: Instant,
    /// The directory of the round, in the bucket.
    pub(crate) dir: String,
    pub(crate) roots: Mutex<Vec<Root>>,
    pub(crate) remote: Option<Remote>,
    pub(crate) next_value: AtomicUsize,
}

pub(crate) struct Client<'a> {
    pub(crate) id: usize,
    pub(crate) via: Via,
    pub(crate) rng: StdRng,
    pub(crate) shared: &'a Shared,
    /// Set for clients of a mount.
    pub(crate) worker: Option<&'a mut Worker>,
    pub(crate) events: Vec<Event>,
}

impl<'a> Client<'a> {
    pub(crate) fn now(&self) -> Duration {
        self.shared.start.elapsed()
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    /// A value that no other write of the round has, while there are any left.
    pub(crate) fn new_value(&self) -> Option<Value> {
        self.shared
            .next_value
            .fetch_add(1, Ordering::Relaxed)
            .try_into()
            .ok()
    }

    pub(crate) fn remote(&self) -> &'a Remote {
        self.shared.remote.as_ref().expect("a cluster")
    }

    pub(crate) fn worker(&mut self) -> &mut Worker {
        self.worker.as_mut().expect("a client of a mount")
    }

    /// The path of a file of the round, relative to the bucket.
    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.shared.dir)
    }

    /// Records an operation that has just ended.
    pub(crate) fn record(&mut self, start: Duration, op: Op, outcome: Outcome) {
        self.events.push(Event {
            client: self.id,
            via: self.via,
            start,
            end: self.now(),
            op,
            outcome,
        });
    }

    /// Runs and records a request to the worker.
    pub(crate) fn call(
        &mut self,
        op: Op,
        request: &str,
        decode: impl FnOnce(&str) -> Outcome,
    ) -> Outcome {
        let start = self.now();
        let outcome = match self.worker().call(request) {
            Ok(result) => decode(&result),
            Err(errno) => match (errno.as_str(), op) {
                (_, Op::Sync | Op::Other(_) | Op::Reread(_)) => Outcome::Failed(errno),
                ("ENOENT", _) => Outcome::Missing,
                ("EEXIST", _) => Outcome::Exists,
                ("EAGAIN", Op::Lock(_)) => Outcome::Refused,
                _ => Outcome::Failed(errno),
            },
        };
        self.record(start, op, outcome.clone());
        outcome
    }

    /// The same for a request without a result. Returns whether it succeeded.
    pub(crate) fn run(&mut self, op: Op, request: &str) -> bool {
        self.call(op, request, done) == Outcome::Done
    }
}
