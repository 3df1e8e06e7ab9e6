//! Group commit: a pool of threads per disk writes all logs on that disk.
//!
//! One thread takes a log, writes all its pending entries and fsyncs once. Meanwhile new entries queue up for the next
//! round. Different logs are fsynced concurrently, which costs little more than one fsync, because one flush of the
//! disk's cache covers all earlier writes. The operations of one log run in submission order.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;

use openraft::storage::IOFlushed;
use ozone_common::supervisor;
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::housekeeper::Housekeeper;
use super::store::Log;
use crate::types::{Entry, LogId, Types, Vote};

/// Maximum fsync concurrency per disk.
const MAX_THREADS: usize = 8;

/// Receives the result of an operation once it is durable or has failed.
pub(super) type Done = oneshot::Sender<io::Result<()>>;

/// An operation on a log.
pub(super) enum Op {
    Append {
        entries: Vec<Entry>,
        flushed: IOFlushed<Types>,
    },
    Vote {
        vote: Vote,
        done: Done,
    },
    Truncate {
        next: u64,
        done: Done,
    },
    Purge {
        upto: LogId,
    },
    /// Completes when all earlier operations have completed.
    Barrier {
        done: Done,
    },
}

/// The queued operations of one log.
#[derive(Default)]
pub(super) struct Pending {
    ops: Vec<Op>,
    /// Whether the log is in the run queue or being processed.
    scheduled: bool,
}

/// The run queue and the state of the thread pool.
#[derive(Default)]
struct Ready {
    logs: VecDeque<Arc<Log>>,
    threads: usize,
    idle: usize,
    closed: bool,
}

#[derive(Default)]
struct Queue {
    ready: Mutex<Ready>,
    wake: Condvar,
}

/// The fsync threads of one disk. After a drop, they finish the queued work and exit.
pub(super) struct Flusher {
    queue: Arc<Queue>,
    pub(super) housekeeper: Arc<Housekeeper>,
}

impl Flusher {
    fn start() -> io::Result<Self> {
        let queue = Arc::new(Queue::default());
        queue.ready.lock().threads = 1;
        queue.clone().start_thread()?;
        Ok(Self {
            queue,
            housekeeper: Arc::new(Housekeeper::start()?),
        })
    }

    pub(super) fn submit(&self, log: Arc<Log>, op: Op) {
        {
            let mut pending = log.pending.lock();
            pending.ops.push(op);
            if pending.scheduled {
                return;
            }
            pending.scheduled = true;
        }
        self.queue.schedule(log);
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.queue.ready.lock().closed = true;
        self.queue.wake.notify_all();
    }
}

impl Queue {
    fn start_thread(self: Arc<Self>) -> io::Result<()> {
        supervisor::spawn_thread("raft-fsync", move || self.run()).map(drop)
    }

    /// Queues a log, and starts another thread if all are busy.
    fn schedule(self: &Arc<Self>, log: Arc<Log>) {
        let mut ready = self.ready.lock();
        ready.logs.push_back(log);
        debug_assert!(
            ready.idle <= ready.threads && ready.threads <= MAX_THREADS,
            "fsync thread counts are inconsistent"
        );
        if ready.logs.len() <= ready.idle || ready.threads == MAX_THREADS {
            self.wake.notify_one();
            return;
        }
        ready.threads += 1;
        drop(ready);
        if let Err(cause) = self.clone().start_thread() {
            // The existing threads will process the log.
            tracing::warn!(%cause, "cannot start another fsync thread");
            self.ready.lock().threads -= 1;
        }
    }

    fn run(&self) {
        while let Some(log) = self.take() {
            let ops = std::mem::take(&mut log.pending.lock().ops);
            run_ops(&log, ops);
            let mut pending = log.pending.lock();
            debug_assert!(pending.scheduled, "processed a log that was not scheduled");
            if pending.ops.is_empty() {
                pending.scheduled = false;
                continue;
            }
            drop(pending);
            // Requeue at the back for fairness. No wakeup is needed, because this thread continues.
            self.ready.lock().logs.push_back(log);
        }
    }

    fn take(&self) -> Option<Arc<Log>> {
        let mut ready = self.ready.lock();
        loop {
            if let Some(log) = ready.logs.pop_front() {
                return Some(log);
            }
            if ready.closed {
                return None;
            }
            ready.idle += 1;
            self.wake.wait(&mut ready);
            ready.idle -= 1;
        }
    }
}

/// Executes the operations of a log, with one fsync for each run of consecutive appends.
fn run_ops(log: &Log, ops: Vec<Op>) {
    let mut waiting = Vec::new();
    for op in ops {
        if !matches!(op, Op::Append { .. }) {
            sync(log, std::mem::take(&mut waiting));
        }
        match op {
            Op::Append { entries, flushed } => {
                match log.with_writer(|writer| writer.write(&entries)) {
                    Ok(()) => waiting.push(flushed),
                    Err(cause) => flushed.io_completed(Err(cause)),
                }
            }
            Op::Vote { vote, done } => {
                let _ = done.send(log.with_writer(|writer| writer.save_vote(vote)));
            }
            Op::Truncate { next, done } => {
                let _ = done.send(log.with_writer(|writer| writer.truncate(next)));
            }
            Op::Purge { upto } => {
                // The next write reports a failure.
                let _ = log.with_writer(|writer| writer.purge(upto));
            }
            Op::Barrier { done } => {
                let _ = done.send(Ok(()));
            }
        }
    }
    sync(log, waiting);
}

fn sync(log: &Log, waiting: Vec<IOFlushed<Types>>) {
    if waiting.is_empty() {
        return;
    }
    let result = log.with_writer(|writer| writer.sync().map(|()| writer.written()));
    if let Ok(written) = &result {
        log.evict(*written);
    }
    for flushed in waiting {
        flushed.io_completed(result.as_ref().map(|_| ()).map_err(copy));
    }
}

fn copy(cause: &io::Error) -> io::Error {
    io::Error::new(cause.kind(), cause.to_string())
}

/// The fsync threads of a process, by device.
#[derive(Default)]
pub(crate) struct Flushers {
    by_device: Mutex<HashMap<u64, Arc<Flusher>>>,
}

impl Flushers {
    pub(super) fn of_device(&self, device: u64) -> io::Result<Arc<Flusher>> {
        let mut flushers = self.by_device.lock();
        if let Some(flusher) = flushers.get(&device) {
            return Ok(flusher.clone());
        }
        let flusher = Arc::new(Flusher::start()?);
        flushers.insert(device, flusher.clone());
        Ok(flusher)
    }
}
